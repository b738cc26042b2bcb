//! Pauses nodes with SIGSTOP. The operating system keeps accepting their connections and data meanwhile.
//!
//! A leader that was paused for longer than an election resumes in the belief that it still leads. It sees the requests
//! that arrived meanwhile before any message of the new leader. At this point it must not grant, expire or return
//! outdated state.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use harness::{Answer, Client, PATIENCE, eventually};
use serde_json::{Value, json};

use crate::cluster::{Cluster, NAMES, STEADY_ELECTION_TIMEOUT};
use crate::faults::figures::{Figures, Watch};
use crate::faults::run::{Run, calm};

/// Seconds of the leases that exist when the leader is paused.
const LEASE_SECONDS: u64 = 3;

/// Seconds of the leases that outlast the scenario.
const LONG_SECONDS: u64 = 3_600;

/// How long the leader is paused under load: longer than an election and than the leases of the load.
const LEADER_PAUSE: Duration = Duration::from_secs(4);

/// How long followers are paused.
const FOLLOWER_PAUSE: Duration = Duration::from_secs(2);

/// Copies of each request, so that they hit different moments of the resumption.
const ASKED: usize = 8;

/// Pauses the leader, one follower, and both followers.
pub(super) fn pause(run: &Run) -> Result<()> {
    let mut cluster = Cluster::new(run.codeq(), "pause", false)?.steady();
    let mut rng = run.rng();
    cluster.start_all()?;
    cluster.without_election("the pause of a follower", |cluster| {
        let [follower, _] = Cluster::others(cluster.leader()?);
        cluster.pause(follower)?;
        // The actual timeout is random, up to twice the setting.
        std::thread::sleep(2 * STEADY_ELECTION_TIMEOUT);
        cluster.resume(follower)
    })?;
    cluster.restart_all()?;
    for round in 1..=run.rounds(1, 10) {
        let refused = awaken(&mut cluster)?;
        println!(
            "round {round}: resumed the leader; of {} requests it rejected {refused} and answered none with outdated \
             state",
            ASKED * 5
        );
    }
    let (leaders, one, both) = run.under_load(&mut cluster, |cluster, shared| {
        let [mut leaders, mut one, mut both] = [(); 3].map(|()| Figures::default());
        for round in 1..=run.rounds(1, 10) {
            cluster.wait_until_whole()?;
            calm(&mut rng);
            let leader = cluster.leader()?;
            let mut watch = Watch::begin(shared);
            let paused = Instant::now();
            cluster.pause(leader)?;
            let outage = watch.first_after(paused)?;
            std::thread::sleep(LEADER_PAUSE.saturating_sub(paused.elapsed()));
            cluster.resume(leader)?;
            cluster.wait_until_whole()?;
            leaders.add(outage);

            let leader = cluster.leader()?;
            let [first, second] = Cluster::others(leader);
            let paused = Instant::now();
            cluster.pause(first)?;
            std::thread::sleep(FOLLOWER_PAUSE);
            let gap = watch.longest_gap(paused, Instant::now());
            one.add(gap);
            cluster.resume(first)?;
            cluster.wait_until_whole()?;

            cluster.pause(first)?;
            cluster.pause(second)?;
            std::thread::sleep(FOLLOWER_PAUSE);
            let resumed = Instant::now();
            cluster.resume(first)?;
            cluster.resume(second)?;
            let back = watch.first_after(resumed)?;
            both.add(back);
            println!(
                "round {round}: paused the leader, first write after {} ms; one follower, longest gap {} ms; both, \
                 first write {} ms later",
                outage.as_millis(),
                gap.as_millis(),
                back.as_millis()
            );
        }
        Ok((leaders, one, both))
    })?;
    println!("from SIGSTOP of the leader to the first acknowledged write: {leaders}");
    println!("longest gap between acknowledged writes, after SIGSTOP of a follower: {one}");
    println!("from SIGCONT of both followers to the first acknowledged write: {both}");
    Ok(())
}

/// A granted task and its lease token.
struct LeasedTask {
    id: String,
    token: String,
}

/// Pauses the leader without load, changes tasks on the new leader, and then asks the old leader about them as it
/// resumes. Returns the number of rejected requests.
fn awaken(cluster: &mut Cluster) -> Result<usize> {
    cluster.wait_until_whole()?;
    let leader = cluster.leader()?;
    let witness = Cluster::others(leader)[0];
    let ended = create(cluster, leader, "ended")?;
    create(cluster, leader, "waiting")?;
    create(cluster, leader, "lapsed")?;
    create(cluster, leader, "extended")?;
    let claimed = Instant::now();
    let mut extended = claim(cluster, leader, "extended", LEASE_SECONDS, 1)?;
    let lapsed = claim(cluster, leader, "lapsed", LEASE_SECONDS, 1)?;
    cluster.pause(leader)?;

    cluster.leader_of(&Cluster::others(leader))?;
    println!("from a claim until the successor of the paused leader: {} ms", claimed.elapsed().as_millis());
    let heartbeat = json!({ "leaseToken": extended.token, "extendSeconds": LONG_SECONDS });
    let answer = cluster.ask(witness, "POST", &format!("/v1/codeq/tasks/{}/heartbeat", extended.id), &heartbeat)?;
    let lease = Duration::from_secs(LEASE_SECONDS);
    if answer.status == 409 && claimed.elapsed() >= lease {
        // The election has outlasted the lease. The old leader still must not end the next grant.
        extended = claim(cluster, witness, "extended", LONG_SECONDS, 2)?;
    } else {
        done(&answer)?;
    }
    let held = claim(cluster, witness, "ended", LONG_SECONDS, 1)?;
    complete(cluster, witness, &held)?;
    let waiting = claim(cluster, witness, "waiting", LONG_SECONDS, 1)?;
    // The new leader grants the task again after the lease and the backoff have ended.
    let again = claim(cluster, witness, "lapsed", LONG_SECONDS, 2)?;

    let addr = cluster.addr(leader);
    let claims = |command: &str| json!({ "commands": [command], "leaseSeconds": LONG_SECONDS }).to_string();
    let late = json!({ "status": "COMPLETED", "result": {}, "leaseToken": lapsed.token }).to_string();
    let questions = [
        ("GET", format!("/v1/codeq/tasks/{ended}"), String::new()),
        ("GET", format!("/v1/codeq/tasks/{ended}/result"), String::new()),
        ("POST", "/v1/codeq/tasks/claim".to_owned(), claims("waiting")),
        ("POST", "/v1/codeq/tasks/claim".to_owned(), claims("lapsed")),
        ("POST", format!("/v1/codeq/tasks/{}/result", lapsed.id), late),
    ];
    let answers = ask_and(addr, &questions, || cluster.resume(leader))?;
    let mut refused = 0;
    for (place, answer) in answers {
        let (method, path, _) = &questions[place];
        let body = if answer.body.is_empty() { Value::Null } else { answer.json()? };
        let new = match place {
            0 => body["status"] == "COMPLETED",
            1 => body["task"]["status"] == "COMPLETED",
            2 | 3 => answer.status == 204,
            _ => answer.status == 409,
        };
        let is_refusal = matches!(answer.status, 503 | 504);
        refused += usize::from(is_refusal);
        ensure!(
            new || is_refusal,
            "{} resumed and answered {method} {path} with outdated state: {answer}",
            NAMES[leader]
        );
    }

    cluster.wait_until_whole()?;
    // The old leader must not have expired leases or granted tasks: every grant of the new leader is still valid.
    for held in [&extended, &waiting, &again] {
        complete(cluster, leader, held)?;
    }
    Ok(refused)
}

/// Sends each request several times on separate connections, runs `then`, and returns each response with the index of
/// its request.
fn ask_and(
    addr: SocketAddr,
    questions: &[(&'static str, String, String)],
    then: impl FnOnce() -> Result<()>,
) -> Result<Vec<(usize, Answer)>> {
    std::thread::scope(|scope| {
        let mut asking = Vec::new();
        for (place, (method, path, body)) in questions.iter().enumerate() {
            for _ in 0..ASKED {
                let mut client = Client::connect(addr)?;
                asking.push(scope.spawn(move || anyhow::Ok((place, client.send(method, path, body)?))));
            }
        }
        // Give the requests time to reach the operating system's buffers. The paused process does not read them yet.
        std::thread::sleep(Duration::from_millis(100));
        then()?;
        asking.into_iter().map(|asked| asked.join().map_err(|_| anyhow!("a thread panicked"))?).collect()
    })
}

fn create(cluster: &Cluster, place: usize, command: &str) -> Result<String> {
    let answer = cluster.ask(place, "POST", "/v1/codeq/tasks", &json!({ "command": command, "payload": {} }))?;
    let body = done(&answer)?;
    Ok(body["id"].as_str().with_context(|| format!("{answer} has no id"))?.to_owned())
}

/// Claims a task, waiting until there is one. Fails if its attempt is not `attempt`.
fn claim(cluster: &Cluster, place: usize, command: &str, lease_seconds: u64, attempt: u64) -> Result<LeasedTask> {
    let body = json!({ "commands": [command], "leaseSeconds": lease_seconds, "waitSeconds": 20 });
    let answer = eventually(PATIENCE, || match cluster.ask(place, "POST", "/v1/codeq/tasks/claim", &body) {
        Ok(answer) if answer.status == 204 => Err(anyhow!("the queue {command} has no task")),
        answer => Ok(answer),
    })??;
    let task = done(&answer)?;
    ensure!(task["attempts"] == attempt, "expected attempt {attempt} of {command}, got {answer}");
    let text = |name: &str| Some(task[name].as_str()?.to_owned());
    let held = || Some(LeasedTask { id: text("id")?, token: text("leaseToken")? });
    held().with_context(|| format!("a claim was answered with {answer}"))
}

fn complete(cluster: &Cluster, place: usize, held: &LeasedTask) -> Result<()> {
    let body = json!({ "status": "COMPLETED", "result": {}, "leaseToken": held.token });
    done(&cluster.ask(place, "POST", &format!("/v1/codeq/tasks/{}/result", held.id), &body)?)?;
    Ok(())
}

fn done(answer: &Answer) -> Result<Value> {
    ensure!((200..300).contains(&answer.status) && !answer.body.is_empty(), "the request returned {answer}");
    answer.json()
}
