//! Programs written against 0.3.0 match these enums and these structs exhaustively. A further variant or field breaks
//! them, and this file with them. Put new data behind a method or into a type of its own.

use cluster::backup::{Manifest, NoBackup};
use cluster::recovery::NewCluster;
use cluster::view::Inspection;
use cluster::{AlarmKind, Counters, NodeStatus, Report, ShardStatus, Unavailable};

/// Compiles only if the struct has exactly these fields, all of them public.
macro_rules! has_fields {
    ($type:ident { $($field:ident),* $(,)? }) => {
        let _: fn($type) -> $type = |value| $type { $($field: value.$field),* };
    };
}

#[test]
fn structs_have_the_fields_of_the_release() {
    has_fields! {
        Counters {
            log_syncs, log_bytes, log_size, entries, operations, refused, checkpoint_time, turns, leader_changes,
            elections, outages, commit_time, apply_time, sync_time, batch_operations,
        }
    }
    has_fields! {
        Report {
            build, protocol, uptime, kind, paths, log_bytes, term, applied, zone, wall, free_bytes, alarms, moved,
            missing, measured, notes,
        }
    }
    has_fields! {
        ShardStatus {
            shard, consensus, applied, applied_term, lease_clock, checkpoint, ready, confirmed, alone, installing,
            wants_checkpoint, waiting, skipped,
        }
    }
    has_fields! {
        Inspection {
            id, name, peer, url, cluster, stage, shards, progress, members, contacts, troubles, reports,
            report_interval, alarms, free_bytes, measured, log_bytes, skews, zone, confirmed, uptime, contact_max,
            leader_since, last_turn, last_election, provider, about,
        }
    }
    has_fields! { NodeStatus { stage, shards, progress, voters, restores, leader_since, at } }
    has_fields! { NewCluster { node, peer, cluster, incarnation, groups } }
    has_fields! { Manifest { format, build, cluster_id, cluster_incarnation, node, local, created_at_ms, groups } }
}

#[test]
fn errors_have_the_variants_of_the_release() {
    let _: fn(NoBackup) = |error| match error {
        NoBackup::NotRunning | NoBackup::InMemory | NoBackup::Busy | NoBackup::NotAllowed(_) | NoBackup::Failed(_) => {}
    };
    let _: fn(Unavailable) = |error| match error {
        Unavailable::NoLeader
        | Unavailable::Overloaded
        | Unavailable::Draining
        | Unavailable::TooStale
        | Unavailable::Restoring
        | Unavailable::Upgrading
        | Unavailable::Unknown => {}
    };
}

/// Goal: the kinds keep their number, and later alarms are known by name.
#[test]
fn alarms_have_the_kinds_of_the_release() {
    let all: [AlarmKind; 9] = AlarmKind::ALL;
    let names = all.map(|kind| match kind {
        AlarmKind::SpaceLow => "space-low",
        AlarmKind::SpaceCritical => "space-critical",
        AlarmKind::SlowStorage => "slow-storage",
        AlarmKind::ClockSkew => "clock-skew",
        AlarmKind::BackupOld => "backup-old",
        AlarmKind::VersionMix => "version-mix",
        AlarmKind::LearnerStuck => "learner-stuck",
        AlarmKind::CertExpiry => "cert-expiry",
        AlarmKind::KeysAway => "keys-away",
    });
    let later = ["data-damaged", "memory-low", "memory-critical"];
    let latest = ["disk-hung", "log-incomplete", "cluster-time", "link-broken", "duty-failed", "output-blocked"];
    let unreleased = ["node-stalling", "replicas-differ", "limit-reached"];
    assert_eq!(Vec::from_iter(cluster::alarm_names()), [&names[..], &later, &latest, &unreleased].concat());
}

#[test]
fn renamed_types_have_their_former_names() {
    use cluster::checkpoint::Look;
    let _: Option<&dyn Look<Error = cluster::StorageError>> = None;
    let _: Option<(cluster::Time, cluster::checkpoint::Wanted, cluster::events::timeline::Told)> = None;
}
