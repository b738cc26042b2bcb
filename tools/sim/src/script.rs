//! Scenarios: a cluster, exact events and the expected result, as text. Clients work and the invariants are checked all
//! the time. At the end the cluster is healed, drained and judged, as in any run.
//!
//! ```text
//! set nodes=3 lease_ms=500       options, before all other lines; faults happen only if the script contains them
//! run 5s                         time passes
//! name a leader                  `a` is the node that leads group 0 now
//! idle · busy                    clients pause, and continue
//! repeat 10 … end                repeats the lines between
//! expect reached K02             must be reached by the end;    expect stopped a;    expect log 65536: maximum size
//! expect led 4                   this many shards have a leader now;    expect elections 2: at most, so far
//! expect outages 60s             the delays of shard 0 have advanced by this time in outages, within 5 s
//! expect follows a               it leads no shard now;    expect time 2s: the schedule clocks are off by at most this
//! expect lease-time 2s           the lease clocks differ from the time since the start by at most this
//! ```
//!
//! All other lines have a verb, a node, and the parameters of the verb:
//!
//! ```text
//! kill leader                    its process ends;    start down: starts all nodes that are not running
//! lose all any                   the power fails; nothing, a prefix, a suffix, any or everything unsynced survives
//! die follower install           ends in its next write, or in a job: rows, commit, show, install, spare
//! pause a 3s · suspend a 3s      the process pauses; its monotonic clock stops, too
//! slow a 3s 20                   its processor is slower by this factor
//! slow-disk a 3s 100ms           its syncs take longer
//! hang a 30s                     its disk does not respond;    rot a: it finds a checkpoint damaged
//! diverge a hidden               it restarts with a wrong state;    lost-row: a verification of its rows finds that
//! trust a                        an operator decides its disputes for it
//! shorten a cut                  the end of its log is cut off;    last, all: the last or all segments are deleted
//! fail a sync 3                  a sync or write of its disk fails after three others
//! full a 3s · flip a · wipe a    its disk is full; a bit of its log flips; it loses its disk
//! cut a 2s                       blocks all packets;    mute: those from the node;    deaf: those to the node
//! split a 2s                     separates two halves of the cluster, of which only `a` reaches both
//! reset a · half-open a          one of its connections breaks, or only one side notices that it has broken
//! reject a 2s                    a firewall breaks its connections and refuses new ones
//! one-way a 2s                   it cannot connect to one other node;    one-way a 2s b: to that node
//! hold a 2s                      its packets to one other node wait, and then arrive;    hold a 2s b: to that node
//! jump a 3600s forth             moves the wall clock;    back: into the past
//! wrong-clock a 864000s forth    the same, but the cluster's time must not follow;    reset-time a: as an operator
//! move a · misplace a            stops it, and changes its address, or lets it announce a wrong one
//! join n4 · remove a             changes the members;    transfer a: it transfers the groups that it leads
//! save a · overload a 3s         it makes its checkpoints durable; clients send more requests
//! back-up a 1s                   it writes checkpoints that fit together, and keeps them until this time has passed
//! pressure a 3s short            its memory is short, or exhausted;    disk: its disk is almost full
//! quota a 3s 1000                as a leader, it limits the stored bytes of each tenant; both need `set pressure=1`
//! ```
//!
//! A node is `leader`, `follower` (the first running node that does not lead), `n1` and so on, or a name. `all` and
//! `down` are several nodes. A line with a leader waits until there is one. The nemesis draws nodes: `some`, `sound`
//! (the damage rule allows to damage it), `dispensable` (the others have a majority and every committed entry), `spare`
//! (a voter that can leave) and `idle` (not a member).

use std::collections::{BTreeMap, BTreeSet};

use base::Stamps;
use base::machine::StateMachine;
use replica::leadership::RECORDS;

use crate::clock::EPOCH_MS;
use crate::disk::Survival;
use crate::observed::Committed;
use crate::options::Options;
use crate::pressure::pressure_named;
use crate::process::{Control, ReplicaEvent, Slowdown, State};
use crate::run;
use crate::world::World;

/// Maximum wait for a leader, µs.
const LEADERLESS_MAX: u64 = 20_000_000;

/// A scenario in progress.
struct Script<'a> {
    world: World,
    names: BTreeMap<&'a str, String>,
    /// Marks that must be reached by the end.
    awaited: BTreeSet<&'a str>,
}

/// Plays a scenario.
///
/// # Errors
/// The scenario is invalid, violates a property, or does not have the expected result.
pub fn play(text: &str) -> Result<(), String> {
    let lines = text.lines().map(|line| line.split('#').next().unwrap_or_default());
    let mut lines: Vec<Vec<&str>> = lines.map(|line| line.split_whitespace().collect()).collect();
    lines.retain(|words| !words.is_empty());
    let sets = lines.iter().take_while(|words| words[0] == "set").count();
    let mut options = Options::calm();
    lines[..sets].iter().flat_map(|words| &words[1..]).try_for_each(|set| options.set(set))?;
    let mut world = World::new(1, options);
    world.is_scripted = true;
    run::found(&mut world);
    let mut script = Script { world, names: BTreeMap::new(), awaited: BTreeSet::new() };
    script.play(&lines[sets..])?;
    let Script { mut world, awaited, .. } = script;
    run::settle(&mut world);
    let report = if world.violation.is_none() { world.judge("this scenario".into()) } else { None };
    if let Some(violation) = &world.violation {
        return Err(format!("{}\n{}", violation.text, report.unwrap_or_default()));
    }
    match awaited.into_iter().find(|mark| !world.reached.contains_key(*mark)) {
        None => Ok(()),
        Some(mark) => Err(format!("{mark} was not reached, only {:?}", world.reached)),
    }
}

/// The word at this place of a line.
fn word<'a>(words: &[&'a str], place: usize) -> Result<&'a str, String> {
    words.get(place).copied().ok_or_else(|| format!("word {} is missing", place + 1))
}

/// The number at this place of a line. A time such as `300ms` or `5s` is in µs.
fn number(words: &[&str], place: usize) -> Result<u64, String> {
    let word = word(words, place)?;
    let (digits, factor) = match word.strip_suffix("ms") {
        Some(digits) => (digits, 1_000),
        None => word.strip_suffix('s').map_or((word, 1), |digits| (digits, 1_000_000)),
    };
    digits.parse().map(|number: u64| number * factor).map_err(|_| format!("{word} is not a number or a time"))
}

impl<'a> Script<'a> {
    fn play(&mut self, lines: &[Vec<&'a str>]) -> Result<(), String> {
        let mut place = 0;
        while place < lines.len() && self.world.violation.is_none() {
            let words = &lines[place];
            place += 1;
            if words[0] == "repeat" {
                let length = lines[place..].iter().position(|words| words[0] == "end").ok_or("repeat without end")?;
                (0..number(words, 1)?).try_for_each(|_| self.play(&lines[place..place + length]))?;
                place += length + 1;
            } else {
                self.line(words).map_err(|why| format!("{}: {why}", words.join(" ")))?;
            }
        }
        Ok(())
    }

    fn line(&mut self, words: &[&'a str]) -> Result<(), String> {
        let world = &mut self.world;
        if words[0] == "transfer" || words[1..].iter().any(|word| matches!(*word, "leader" | "follower")) {
            world.wait(LEADERLESS_MAX, 10_000, |world| world.leader(RECORDS).is_some());
        }
        match words[0] {
            "run" => world.run_until(world.time + number(words, 1)?),
            "name" => {
                let node = self.nodes(word(words, 2)?)?[0];
                self.names.insert(word(words, 1)?, self.world.nodes[node].name.clone());
            }
            "idle" | "busy" => world.clients.idle = words[0] == "idle",
            "expect" => self.expect(word(words, 1)?, word(words, 2)?)?,
            _ => {
                let nodes = self.nodes(word(words, 1)?)?;
                let named = words.iter().map(|word| self.names.get(word).map_or(*word, String::as_str));
                let words: Vec<&str> = named.collect();
                nodes.into_iter().try_for_each(|n| self.world.perform(n, &words))?;
            }
        }
        Ok(())
    }

    fn expect(&mut self, what: &str, of: &'a str) -> Result<(), String> {
        let is_met = match what {
            "reached" => {
                self.awaited.insert(of);
                true
            }
            "stopped" => self.nodes(of)?.into_iter().all(|n| self.world.nodes[n].has_stopped),
            "led" => {
                let led = self.world.shards().filter_map(|shard| self.world.leader(shard));
                led.count() as u64 == number(&[of], 0)?
            }
            "follows" => self.nodes(of)?.into_iter().all(|n| self.world.led(n).is_empty()),
            "time" | "lease-time" => {
                let (world, off_max) = (&self.world, number(&[of], 0)? / 1_000);
                let read = |stamps: Stamps| if what == "time" { stamps.schedule.0 } else { EPOCH_MS + stamps.lease.0 };
                let clock = |shard| Some(read(world.leading(shard)?.machine(shard)?.stamps()));
                let off = |clock: u64| clock.abs_diff(EPOCH_MS + world.time / 1_000);
                let offs: Vec<_> = world.shards().map(|shard| clock(shard).map(off)).collect();
                let are_right = offs.iter().all(|off| off.is_some_and(|off| off <= off_max));
                return are_right.then_some(()).ok_or_else(|| format!("the clocks are off by {offs:?} ms"));
            }
            "outages" => {
                let entries = self.world.observed.committed(RECORDS);
                let bodies = entries.filter_map(|committed| replica::entry_operations(&committed.entry).ok()?);
                let length = |operation| match queue::codec::decode(operation) {
                    Ok(queue::Op::CountOutage(length)) => length.0,
                    _ => 0,
                };
                let counted: u64 = bodies.flat_map(|(_, operations)| operations).map(length).sum();
                let is_right = counted.abs_diff(number(&[of], 0)? / 1_000) <= 5_000;
                return is_right.then_some(()).ok_or_else(|| format!("they have advanced by {counted} ms"));
            }
            "elections" => self.world.observed.leaders.len() as u64 <= number(&[of], 0)?,
            "log" => {
                let world = &self.world;
                let entries = world.shards().flat_map(|shard| world.observed.committed(shard));
                entries.map(|Committed { entry, .. }| entry.data.len() as u64).sum::<u64>() <= number(&[of], 0)?
            }
            other => return Err(format!("unknown expectation {other}")),
        };
        let time = self.world.time as f64 / 1e6;
        is_met.then_some(()).ok_or_else(|| format!("not met at {time:.3} s: {:?}", self.world.reached))
    }

    fn nodes(&mut self, name: &str) -> Result<Vec<usize>, String> {
        let nodes = self.world.nodes_of(self.names.get(name).map_or(name, String::as_str));
        // A run ends at the first violation, perhaps without a leader.
        if nodes.is_empty() && name != "down" && self.world.violation.is_none() {
            return Err(format!("there is no node {name}"));
        }
        Ok(nodes)
    }
}

impl World {
    /// The nodes that a word of a line means.
    pub(crate) fn nodes_of(&mut self, word: &str) -> Vec<usize> {
        let leader = self.leader(RECORDS);
        let founders = self.options.nodes as usize;
        let running = self.running();
        let nodes = self.nodes.iter().enumerate();
        let has_data = |n: usize| self.nodes[n].directory.cluster.is_some();
        let meant: Vec<usize> = match word {
            "all" | "down" => {
                let members = (0..self.nodes.len()).filter(|n| *n < founders || has_data(*n));
                return members.filter(|n| word == "all" || !running.contains(n)).collect();
            }
            "leader" => leader.into_iter().collect(),
            "follower" => running.into_iter().filter(|n| leader.is_some_and(|leader| leader != *n)).take(1).collect(),
            "some" => running,
            "sound" => running.into_iter().filter(|n| self.may_damage(*n)).collect(),
            "dispensable" => running.into_iter().filter(|n| self.may_lose(*n)).collect(),
            "spare" => nodes.map(|(n, _)| n).filter(|n| self.can_spare(*n)).collect(),
            "idle" => {
                nodes.filter(|(n, node)| matches!(node.state, State::Down) && !has_data(*n)).map(|(n, _)| n).collect()
            }
            name => nodes.filter(|(_, node)| node.name == name).map(|(n, _)| n).collect(),
        };
        let drawn = (meant.len() > 1).then(|| self.faults.rng.below(meant.len() as u64) as usize);
        meant.get(drawn.unwrap_or(0)).copied().into_iter().collect()
    }

    /// Performs a line for one node.
    pub(crate) fn perform(&mut self, n: usize, words: &[&str]) -> Result<(), String> {
        let time = self.time;
        let count = self.nodes.len();
        let length = || number(words, 2);
        let node = &mut self.nodes[n];
        match words[0] {
            "kill" => self.kill(n),
            "start" | "join" => self.start(n),
            "lose" => {
                let named = |survival: &Survival| format!("{survival:?}").to_lowercase() == words[words.len() - 1];
                self.lose_power(n, Survival::ALL.into_iter().find(named).ok_or("it is unknown what survives")?);
            }
            "die" => node.dies_at = format!("K06-{}", word(words, 2)?),
            "pause" | "suspend" => {
                let until = time + length()?;
                if until >= node.paused_until {
                    node.paused_until = until;
                    if words[0] == "suspend" {
                        node.clock.suspend(time, until);
                    }
                }
            }
            "slow" => node.slow = Slowdown { by: number(words, 3)?, until: time + length()? },
            "slow-disk" => node.slow_disk = Slowdown { by: number(words, 3)?, until: time + length()? },
            "fail" if word(words, 2)? == "sync" => node.directory.disk.state().syncs_left = Some(number(words, 3)?),
            "fail" => node.directory.disk.state().writes_left = Some(number(words, 3)?),
            "full" => {
                node.directory.disk.state().is_full = true;
                self.after(length()?, move |world| world.nodes[n].directory.disk.state().is_full = false);
            }
            "hang" => node.hung_until = node.hung_until.max(time + length()?),
            "rot" => self.rot(n)?,
            "diverge" => self.diverge(n, word(words, 2)?)?,
            "trust" => self.trust(n)?,
            "shorten" => self.shorten(n, word(words, 2)?)?,
            "flip" => self.flip(n),
            "wipe" => {
                self.empty(n);
                self.nodes[n].address.begin_anew(words.get(2) == Some(&"alone"));
                self.after(1_000_000, move |world| world.start(n));
            }
            "cut" | "mute" | "deaf" | "split" => {
                let length = length()?;
                let halves = self.faults.rng.next_u64();
                for (from, to) in (0..count * count).map(|way| (way / count, way % count)) {
                    let is_blocked = match words[0] {
                        "cut" => from == n || to == n,
                        "mute" => from == n,
                        "deaf" => to == n,
                        _ => from != n && to != n && (halves >> from ^ halves >> to) & 1 == 1,
                    };
                    if is_blocked && from != to {
                        self.block(from, to, length);
                    }
                }
            }
            "reset" | "half-open" => {
                let first = self.faults.rng.below(count as u64) as usize;
                let mut others = (first..first + count).map(|other| other % count);
                let other = others.find(|other| self.links[n][*other].up).ok_or("it has no connection")?;
                if words[0] == "reset" {
                    self.reset(n, other);
                } else {
                    let length = 100_000 + self.faults.rng.below(5_000_000);
                    self.links[n][other].blocked_until = time + length;
                    self.reset_after(n, other, length);
                }
            }
            "reject" => {
                let length = length()?;
                for other in (0..count).filter(|other| *other != n) {
                    self.reject(n, other, length);
                    self.reject(other, n, length);
                }
            }
            "one-way" | "hold" => {
                let other = self.nodes_of(words.get(3).unwrap_or(&"some")).pop().filter(|other| *other != n);
                let act = if words[0] == "hold" { World::hold } else { World::reject };
                act(self, n, other.ok_or("there is no other node")?, length()?);
            }
            "wrong-clock" => {
                let ms = (length()? / 1_000) as i64;
                self.set_wrong_clock(n, if word(words, 3)? == "back" { -ms } else { ms })?;
            }
            "reset-time" => {
                for shard in self.shards() {
                    self.propose_op(self.leader(shard).unwrap_or(n), shard, &queue::Op::ResetTime);
                }
            }
            "jump" => {
                let ms = (length()? / 1_000) as i64;
                let is_back = word(words, 3)? == "back";
                node.clock.jumped += if is_back { -ms } else { ms };
                self.faults.jumped += if is_back { 0 } else { ms as u64 };
                let is_leased = self.led(n).into_iter().any(|led| self.process(n).has_leases(led));
                self.reach_if(&[(is_leased, "K19")]);
            }
            "move" => self.relocate(n),
            "misplace" => self.misplace(n)?,
            "remove" => {
                let id = node.directory.id;
                if self.faults.wrong_clock.is_some() {
                    return Err("the remaining voters may be too few to outvote a wrong clock".into());
                }
                self.faults.leaving.insert(id);
                let leader = self.leader(RECORDS).ok_or("there is no leader")?;
                self.remove(leader, id);
            }
            "transfer" => {
                for shard in self.led(n) {
                    let voters = self.replica(n).expect("it leads").members(shard).configuration.voters.clone();
                    let to = voters[self.faults.rng.below(voters.len() as u64) as usize];
                    self.control(n, Control::Event(ReplicaEvent::Transfer { shard, to }));
                }
            }
            "save" => self.control(n, Control::Save(Box::new(drop))),
            "back-up" => {
                // The hold on the checkpoints lasts as long as its channel.
                let (sender, receiver) = std::sync::mpsc::channel();
                self.control(n, Control::Cut(Box::new(move |hold| drop(sender.send(hold)))));
                self.after(length()?, move |_| drop(receiver));
            }
            "pressure" => node.pressure = (pressure_named(word(words, 3)?)?, time + length()?),
            "quota" => node.quota = (number(words, 3)?, time + length()?),
            "overload" => self.clients.overload_until = time + length()?,
            other => return Err(format!("unknown line {other}")),
        }
        Ok(())
    }

    /// Flips a bit of the log while the machine is off. Even if the node starts, an operator replaces its data later.
    fn flip(&mut self, n: usize) {
        self.lose_power(n, Survival::Everything);
        self.after(1_000_000, move |world| world.start(n));
        let time = self.time;
        let rng = &mut self.faults.rng;
        let directory = &mut self.nodes[n].directory;
        let mut logs = directory.disk.lengths();
        logs.retain(|(name, length)| name.starts_with("wal-") && *length > 0);
        if !logs.is_empty() {
            let (name, length) = &logs[rng.below(logs.len() as u64) as usize];
            directory.damaged = Some(time);
            directory.disk.flip_bit(name, rng.below(*length), rng.below(8) as u8);
        }
    }
}
