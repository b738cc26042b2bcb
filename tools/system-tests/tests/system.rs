//! One test for each scenario. `cargo xtask faults`, `full` and `upgrade` run them with cargo-nextest, and
//! `.config/nextest.toml` has their groups and time limits.

use system_tests::upgrade::RELEASES;

/// Defines a test for each fault scenario. The match fails to compile if a scenario has none.
macro_rules! faults {
    ($($test:ident: $scenario:ident,)*) => {
        mod faults {
            use system_tests::faults::{Scenario, test};

            const _: fn(Scenario) = |scenario| match scenario {
                $(Scenario::$scenario => {})*
            };

            $(#[test]
            fn $test() -> anyhow::Result<()> {
                test(Scenario::$scenario)
            })*
        }
    };
}

faults! {
    kill_server: KillServer,
    starts: Starts,
    kill_leader: KillLeader,
    kill_leader_of_shards: KillLeaderOfShards,
    kill_leader_of_spread: KillLeaderOfSpread,
    stop_leader: StopLeader,
    rolling: Rolling,
    pause: Pause,
    links: Links,
    resets: Resets,
    addresses: Addresses,
    disk_full: DiskFull,
    take_over: TakeOver,
    snapshot: Snapshot,
    elections: Elections,
    wipe: Wipe,
    members: Members,
    transfers: Transfers,
    idle: Idle,
    illnesses: Illnesses,
    bodies: Bodies,
    disk_frozen: DiskFrozen,
    power_loss: PowerLoss,
}

/// Defines a test for each upgrade scenario from each release.
macro_rules! upgrades {
    ($($release:ident: $version:literal { $($name:ident: $scenario:ident),* },)*) => {
        const _: () = assert!([$($version),*].len() == RELEASES.len(), "each release needs its tests");

        mod upgrade {
            $(mod $release {
                use system_tests::upgrade::{Scenario, test};

                $(#[test]
                fn $name() -> anyhow::Result<()> {
                    test($version, Scenario::$scenario)
                })*
            })*
        }
    };
}

upgrades! {
    from_0_1_0: "0.1.0" { refused: Refused },
    from_0_3_0: "0.3.0" { old_leader: OldLeader, new_leader: NewLeader, behind: Behind, back: Back },
    from_0_4_0: "0.4.0" { old_leader: OldLeader, new_leader: NewLeader, behind: Behind, back: Back, backlog: Backlog },
    from_0_5_0: "0.5.0" { old_leader: OldLeader, new_leader: NewLeader, behind: Behind, back: Back, backlog: Backlog },
    from_0_6_0: "0.6.0" { old_leader: OldLeader, new_leader: NewLeader, behind: Behind, back: Back, backlog: Backlog },
}

#[test]
fn full() -> anyhow::Result<()> {
    system_tests::full::test()
}
