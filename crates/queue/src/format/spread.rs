//! The bytes of spread queues, in the log and in the checkpoint.

use base::ShardId;
use base::codec::{Malformed, Reader, Write};
use base::limits::SHARDS_MAX;

use crate::format::fields::{flag, millis, put_millis};
use crate::format::policy::{put_queue_policy, queue_policy};
use crate::types::spread::{Mirror, MirroredPause, Spread};

impl Spread {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_varint(self.home.0.into());
        bytes.put_varint(self.shards.into());
        bytes.extend_from_slice(&self.last_session);
        bytes.put_varint(self.last_sequence);
    }

    pub(crate) fn decode(r: &mut Reader<'_>) -> Result<Spread, Malformed> {
        let (home, shards) = (ShardId(r.narrow()?), r.narrow()?);
        if home.0 >= shards || shards > SHARDS_MAX {
            return Err(Malformed);
        }
        Ok(Spread {
            home,
            shards,
            last_session: r.array()?,
            last_sequence: r.varint()?,
            moves: 0,
            divides_imports: false,
        })
    }

    /// Returns whether a field is set that version 0.5 does not have.
    pub(crate) fn has_additions(&self) -> bool {
        self.moves > 0 || self.divides_imports
    }

    /// Appends those fields, if any is set.
    pub(crate) fn encode_additions(&self, bytes: &mut Vec<u8>) {
        if self.has_additions() {
            bytes.put_varint(self.moves.into());
            bytes.put_u8(self.divides_imports.into());
        }
    }

    /// Reads them, if any bytes are left.
    pub(crate) fn with_additions(self, r: &mut Reader<'_>) -> Result<Spread, Malformed> {
        Ok(if r.is_empty() { self } else { Spread { moves: r.narrow()?, divides_imports: flag(r)?, ..self } })
    }
}

impl<'a> Mirror<'a> {
    pub(crate) fn encode(&self, bytes: &mut Vec<u8>) {
        bytes.put_bytes(self.tenant.as_bytes());
        bytes.put_bytes(self.command.as_bytes());
        self.spread.encode(bytes);
        put_queue_policy(self.policy.as_deref(), bytes);
        bytes.put_u8(self.pause.is_some().into());
        if let Some(MirroredPause { remaining, reason, by }) = self.pause {
            put_millis(remaining, bytes);
            bytes.put_bytes(reason.as_bytes());
            bytes.put_bytes(by.as_bytes());
        }
        self.spread.encode_additions(bytes);
    }

    pub(crate) fn decode(r: &mut Reader<'a>) -> Result<Mirror<'a>, Malformed> {
        let mirror = Mirror {
            tenant: r.text()?,
            command: r.text()?,
            spread: Spread::decode(r)?,
            policy: queue_policy(r)?,
            pause: match flag(r)? {
                true => Some(MirroredPause { remaining: millis(r)?, reason: r.text()?, by: r.text()? }),
                false => None,
            },
        };
        Ok(Mirror { spread: mirror.spread.with_additions(r)?, ..mirror })
    }
}
