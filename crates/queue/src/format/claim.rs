//! The bytes of a claim. The encoder writes the oldest kind that fits.

use base::codec::{Malformed, Reader, Write};

use crate::format::fields::{flag, millis, put_millis};
use crate::types::op::{Claim, ClaimOrder};

const PLAIN: u8 = 2;
/// With an instance, with a size limit, or of more tasks than [`PLAIN`] can ask for.
const WITH_OPTIONS: u8 = 20;
/// The same as [`WITH_OPTIONS`], with [`Claim::records_instances`].
const RECORDING_INSTANCES: u8 = 27;
/// With [`Claim::free_slots`] and all other options.
const FOR_SLOTS: u8 = 84;

/// The kinds of claims.
pub(super) const CLAIMS: [u8; 4] = [PLAIN, WITH_OPTIONS, RECORDING_INSTANCES, FOR_SLOTS];

/// Appends the operation, with its kind.
pub(super) fn put_claim(claim: &Claim<'_>, bytes: &mut Vec<u8>) {
    let has_options = !claim.instance.is_empty() || claim.bytes_max.is_some() || claim.count > u16::from(u8::MAX);
    let kind = match claim.free_slots {
        Some(_) => FOR_SLOTS,
        None if claim.records_instances => RECORDING_INSTANCES,
        None if has_options => WITH_OPTIONS,
        None => PLAIN,
    };
    bytes.put_u8(kind);
    if let Some(slots) = claim.free_slots {
        bytes.put_varint(u64::from(slots));
        bytes.put_u8(u8::from(claim.records_instances));
    }
    if kind != PLAIN {
        bytes.put_bytes(claim.instance.as_bytes());
        bytes.put_option(claim.bytes_max);
        bytes.put_varint(u64::from(claim.count));
    }
    bytes.put_bytes(claim.tenant.as_bytes());
    bytes.put_bytes(claim.worker.as_bytes());
    bytes.put_u8(match claim.order {
        ClaimOrder::Request => 0,
        ClaimOrder::Priority => 1,
        ClaimOrder::Fair => 2,
    });
    bytes.put_u8(u8::try_from(claim.count).unwrap_or(u8::MAX));
    put_millis(claim.lease, bytes);
    bytes.put_varint(claim.commands.len() as u64);
    for command in &claim.commands {
        bytes.put_bytes(command.as_bytes());
    }
}

/// The fields that precede those of [`PLAIN`].
struct Options<'a> {
    free_slots: Option<u16>,
    records_instances: bool,
    instance: &'a str,
    bytes_max: Option<u64>,
    count: Option<u16>,
}

fn read_options<'a>(kind: u8, r: &mut Reader<'a>) -> Result<Options<'a>, Malformed> {
    let (free_slots, records_instances) =
        if kind == FOR_SLOTS { (Some(r.narrow()?), flag(r)?) } else { (None, kind == RECORDING_INSTANCES) };
    let (instance, bytes_max, count) =
        if kind == PLAIN { ("", None, None) } else { (r.text()?, r.option()?, Some(r.narrow()?)) };
    Ok(Options { free_slots, records_instances, instance, bytes_max, count })
}

/// Reads the output of [`put_claim`] after its kind.
pub(super) fn read_claim<'a>(kind: u8, r: &mut Reader<'a>) -> Result<Claim<'a>, Malformed> {
    let Options { free_slots, records_instances, instance, bytes_max, count } = read_options(kind, r)?;
    Ok(Claim {
        tenant: r.text()?,
        worker: r.text()?,
        instance,
        records_instances,
        order: match r.u8()? {
            0 => ClaimOrder::Request,
            1 => ClaimOrder::Priority,
            2 => ClaimOrder::Fair,
            _ => return Err(Malformed),
        },
        count: count.unwrap_or(r.u8()?.into()),
        free_slots,
        lease: millis(r)?,
        bytes_max,
        commands: (0..r.varint()?).map(|_| r.text()).collect::<Result<_, _>>()?,
    })
}

/// Like [`read_claim`], but returns only the tenant.
pub(super) fn claim_tenant<'a>(kind: u8, r: &mut Reader<'a>) -> Result<&'a str, Malformed> {
    read_options(kind, r)?;
    r.text()
}
