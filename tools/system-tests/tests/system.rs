//! One test for each scenario. `cargo xtask faults`, `full` and `upgrade` run them with cargo-nextest, and
//! `.config/nextest.toml` has their groups and time limits.

/// Defines a test for each scenario of a module. The match fails to compile if a scenario has none.
macro_rules! scenarios {
    ($module:ident: $($test:ident: $scenario:ident,)*) => {
        mod $module {
            use system_tests::$module::{Scenario, test};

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

scenarios! {
    faults:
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

scenarios! {
    upgrade:
    old_leader: OldLeader,
    new_leader: NewLeader,
    behind: Behind,
    back: Back,
    backlog: Backlog,
}

#[test]
fn full() -> anyhow::Result<()> {
    system_tests::full::test()
}
