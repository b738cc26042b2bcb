//! The bytes of the declarations of schedules in the log.

use base::codec::{Malformed, Reader, Write};

use crate::format::fields::flag;
use crate::types::owners::{Declare, SetOwned};
use crate::types::schedules::SetSchedule;

impl<'a> Declare<'a> {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_bytes(self.tenant.as_bytes());
        bytes.put_bytes(self.owner.as_bytes());
        bytes.extend_from_slice(&self.list);
    }

    pub(crate) fn decode(r: &mut Reader<'a>) -> Result<Declare<'a>, Malformed> {
        Ok(Declare { tenant: r.text()?, owner: r.text()?, list: r.array()? })
    }
}

impl<'a> SetOwned<'a> {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_bytes(self.tenant.as_bytes());
        bytes.put_bytes(self.owner.as_bytes());
        bytes.put_u8(self.takes_over.into());
        bytes.put_varint(self.schedules.len() as u64);
        for (digest, set) in &self.schedules {
            bytes.extend_from_slice(digest);
            set.encode(bytes);
        }
    }

    pub(crate) fn decode(r: &mut Reader<'a>) -> Result<SetOwned<'a>, Malformed> {
        let mut owned = SetOwned { tenant: r.text()?, owner: r.text()?, takes_over: flag(r)?, schedules: Vec::new() };
        for _ in 0..r.varint()? {
            owned.schedules.push((r.array()?, SetSchedule::decode(r)?));
        }
        let is_of_tenant = owned.schedules.iter().all(|(_, set)| set.task.tenant == owned.tenant);
        if is_of_tenant && !owned.owner.is_empty() { Ok(owned) } else { Err(Malformed) }
    }
}
