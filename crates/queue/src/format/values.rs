//! The bytes of values, in the log and in the checkpoint.

use base::codec::{Malformed, Reader, Write};
use base::rows::{Row, RowWriter, Value};
use base::{LeaseTime, Millis, ScheduleTime};

use crate::format::batches::list;
use crate::format::fields::flag;
use crate::types::values::{DeleteValues, PutValue, ValueId};

/// All that apply needs of a value, a member or a set. The content has a row of its own.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Head {
    pub(crate) id: ValueId,
    /// The key of the tenant's row of usage.
    pub(crate) owner: u64,
    pub(crate) expires: LeaseTime,
    pub(crate) bytes: u32,
    /// 0 for a set, which has no content.
    pub(crate) version: u64,
    pub(crate) is_final: bool,
    /// The row of a member's set.
    pub(crate) set: Option<i64>,
    pub(crate) weight: i32,
    /// Of a set: the weights of its members. Of a member: see [`crate::values::Stored::sum`].
    pub(crate) sum: i64,
    /// The members of a set. Like `sum`, it includes those that have expired.
    pub(crate) members: u64,
}

impl Head {
    pub(crate) fn put(&self, row: &mut RowWriter<'_>) {
        row.value(Value::Blob(&self.id.0));
        for number in [self.owner, self.expires.0, self.bytes.into(), self.version, self.is_final.into()] {
            row.number(number);
        }
        row.value(self.set.map_or(Value::Null, Value::Int));
        row.value(Value::Int(self.weight.into()));
        row.value(Value::Int(self.sum));
        row.number(self.members);
    }

    pub(crate) fn read(row: Row<'_>) -> Result<Head, Malformed> {
        let mut r = row.reader();
        Ok(Head {
            id: ValueId(r.maybe_array()?.ok_or(Malformed)?),
            owner: r.number()?,
            expires: LeaseTime(r.number()?),
            bytes: r.narrow()?,
            version: r.number()?,
            is_final: r.number()? != 0,
            set: r.maybe_number()?.map(|row| row as i64),
            weight: r.number()? as i32,
            sum: r.number()? as i64,
            members: r.number()?,
        })
    }
}

/// Returns the name of the member and the JSON in a row of contents, if that row belongs to the value `id`.
pub fn read_content(row: &[u8], id: ValueId) -> Option<(Option<&str>, &[u8])> {
    let mut r = Row(row).reader();
    let (tenant, key, member) = (r.text().ok()?, r.text().ok()?, r.text().ok().filter(|name| !name.is_empty()));
    (ValueId::of(tenant, key, member) == id).then_some((member, r.maybe_bytes().ok()??))
}

impl<'a> PutValue<'a> {
    /// Returns the row of its content.
    pub(crate) fn content(&self, written_at: Option<ScheduleTime>) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.bytes());
        let mut row = RowWriter::new(&mut bytes);
        row.text(self.tenant);
        row.text(self.key);
        row.maybe_text(self.member.unwrap_or_default());
        row.readable(self.value);
        row.added_number(written_at.map(|time| time.0));
        bytes
    }

    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        [self.tenant, self.key, self.member.unwrap_or_default()]
            .iter()
            .for_each(|text| bytes.put_bytes(text.as_bytes()));
        bytes.put_signed(self.weight.into());
        bytes.put_bytes(self.value);
        bytes.put_varint(self.lifetime.0);
        bytes.put_u8(self.is_final.into());
    }

    pub(crate) fn decode(r: &mut Reader<'a>) -> Result<PutValue<'a>, Malformed> {
        Ok(PutValue {
            tenant: r.text()?,
            key: r.text()?,
            member: Some(r.text()?).filter(|name| !name.is_empty()),
            weight: r.signed()?.try_into().map_err(|_| Malformed)?,
            value: r.bytes()?,
            lifetime: Millis(r.varint()?),
            is_final: flag(r)?,
        })
    }
}

impl<'a> DeleteValues<'a> {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_bytes(self.tenant.as_bytes());
        bytes.put_bytes(self.key.as_bytes());
        bytes.put_varint(self.members.len() as u64);
        self.members.iter().for_each(|member| bytes.put_bytes(member.as_bytes()));
        bytes.put_varint(self.version_max);
    }

    pub(crate) fn decode(r: &mut Reader<'a>) -> Result<DeleteValues<'a>, Malformed> {
        Ok(DeleteValues {
            tenant: r.text()?,
            key: r.text()?,
            members: list(r, Reader::text)?,
            version_max: r.varint()?,
        })
    }
}
