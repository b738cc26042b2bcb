//! Performs operators' actions on the leader of the group that they concern.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use base::machine::StateMachine;
use base::{Incarnation, Index, Millis, Position, ShardId, Term};
use replica::leadership::{RECORDS, successor};
use replica::tokens::TOKENS_MAX;
use replica::{
    Event, Joining, Member, MemberChange, Members, NodeControl, Progress, Reply, RestoreStep, TokenStep, Unavailable,
};
use tokio::sync::oneshot;

use crate::admin::action::{Action, Actor, Done, Refused, TRANSFER_MAX, Target};
use crate::admin::quorum_check::{Step, after};
use crate::driver::inbox::Control;
use crate::peer::connection::introduce;
use crate::requests::replies::ReplyTo;
use crate::state::State;
use crate::status::NodeStatus;

/// Longest time for a change of the members or tokens, including a change before it.
const CHANGE_MAX: Duration = Duration::from_secs(10);

/// Pause between attempts while another change is in progress.
const CHANGE_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Longest time until an added node is admitted.
const ADMISSION_MAX: Duration = Duration::from_secs(15);

/// Longest time for a step of a restore.
const RESTORE_MAX: Duration = Duration::from_secs(60);

/// The voters of each group.
pub(crate) fn voters(status: &NodeStatus) -> Vec<(ShardId, Vec<u64>)> {
    status.voters.iter().map(|(group, voters)| (*group, voters.clone())).collect()
}

/// Whether the voters of every group satisfy `is_so`, and decide alone. A joint configuration already lists the new
/// voters, but also needs a quorum of the former ones.
fn has_settled<S: StateMachine>(state: &State<S>, status: &NodeStatus, is_so: impl Fn(&[u64]) -> bool) -> bool {
    !state.published.is_joint.load(Ordering::Acquire) && status.voters.values().all(|voters| is_so(voters))
}

pub(crate) fn find(members: &Members, text: &str) -> Option<Member> {
    let named = |member: &&Member| member.name == text || Incarnation(member.id).to_string() == text;
    // While a new data directory catches up, two members have the same name; the voter comes first.
    let mut found: Vec<&Member> = members.iter().filter(named).collect();
    found.sort_by_key(|member| !members.configuration.voters.contains(&member.id));
    found.first().map(|member| (*member).clone())
}

/// Refuses a name that several members have. Either the voter or its successor can be the one that has failed.
fn check_unique(members: &Members, name: &str) -> Result<(), Refused> {
    let describe = |member: &Member| {
        let role = if members.configuration.voters.contains(&member.id) { "voter" } else { "learner" };
        format!("{} ({role})", Incarnation(member.id))
    };
    let named: Vec<String> = members.iter().filter(|member| member.name == name).map(describe).collect();
    if named.len() > 1 { Err(Refused::AmbiguousName(named.join(", "))) } else { Ok(()) }
}

/// Performs an action if this node leads its group.
pub(crate) async fn perform<S: StateMachine>(
    state: &Arc<State<S>>,
    actor: &Actor,
    action: &Action,
) -> Result<Done, Refused> {
    actor.check(action.needs())?;
    let _place = state.admin.action_permits.try_acquire().map_err(|_| Refused::Busy)?;
    if *action == Action::Settle {
        state.inbox.control(NodeControl::Settle);
        return Ok(Done::default());
    }
    if *action == Action::EndHold {
        set_hold(state, Millis(0));
        return Ok(Done::default());
    }
    if let Action::Trust(shard) = action {
        return trust(state, *shard, actor).await;
    }
    if state.requests.routes.leader(action.group()) != state.me {
        return Err(Refused::NoLeader);
    }
    if let Action::StillRestoring(id) = action {
        state.inbox.control(Control::StillRestoring(*id));
        return Ok(Done::default());
    }
    let begun = Instant::now();
    let outcome = match action {
        Action::Remove { member, force } => remove(state, member, *force).await,
        Action::Demote { member, force } => demote(state, member, *force).await,
        Action::Promote { member } => promote(state, member).await,
        Action::Replace { member, address } => replace(state, member, address).await,
        Action::Transfer { group, to, longest } => transfer(state, *group, to, *longest).await,
        Action::StepDown { hold } => step_down(state, *hold).await,
        Action::Restore(step) => {
            let position = propose_restore(state, *step).await;
            position.map(|position| Done { position: Some(position), ..done(state, RECORDS, String::new()) })
        }
        Action::Token(step) => perform_token(state, step).await,
        Action::EndHold | Action::Settle | Action::StillRestoring(_) | Action::Trust(_) => Ok(Done::default()),
    };
    let result = match &outcome {
        // The caller asks the next leader.
        Err(Refused::NoLeader) => return outcome,
        Err(refused) => refused.to_string(),
        Ok(done) => done.note.clone(),
    };
    tracing::debug!(
        target: "raft",
        event = "admin.done",
        who = %actor.name,
        action = ?action,
        ok = outcome.is_ok(),
        "{result}"
    );
    outcome.map(|done| Done { took: Millis(begun.elapsed().as_millis() as u64), ..done })
}

/// Decides disputes for this node.
async fn trust<S: StateMachine>(state: &State<S>, shard: Option<ShardId>, actor: &Actor) -> Result<Done, Refused> {
    let (sender, reply) = oneshot::channel();
    state.inbox.control(Control::Trust(shard, actor.name.clone(), sender));
    let Ok(Ok(note)) = state.clock.timeout(CHANGE_MAX, reply).await else { return Err(Refused::Unknown) };
    Ok(done(state, shard.unwrap_or(RECORDS), note?))
}

async fn remove<S: StateMachine>(state: &Arc<State<S>>, text: &str, force: bool) -> Result<Done, Refused> {
    let members = state.membership.members();
    check_unique(&members, text)?;
    let Some(member) = find(&members, text) else {
        let removed = u64::from_str_radix(text, 16).is_ok_and(|id| members.was_removed(id));
        let already = || done(state, RECORDS, format!("{text} is no longer a member"));
        return if removed { Ok(already()) } else { Err(Refused::UnknownMember(text.into())) };
    };
    let name = &member.name;
    let id = member.id;
    let groups = voters(&state.published.status.borrow());
    let numbers = after(&groups, Step::Unvote(id), |id| state.is_available(id));
    if numbers.voters == 0 || !(numbers.decides() || force) {
        return Err(Refused::Guard(numbers));
    }
    if !numbers.decides() {
        tracing::warn!(target: "raft", event = "admin.forced", member = %name, "removing {name} by force: {numbers}");
    }
    if id == state.me {
        // The next leader removes this node.
        transfer(state, RECORDS, &Target::default(), TRANSFER_MAX).await?;
        return Err(Refused::NoLeader);
    }
    for (group, _) in groups.iter().filter(|(group, _)| state.requests.routes.leader(*group) == id) {
        if let Some(link) = state.peers.links.get(id) {
            // If the transfer fails, the others elect a leader.
            let _ = link
                .act(&Actor::node(), &Action::Transfer { group: *group, to: Target::default(), longest: TRANSFER_MAX })
                .await;
        }
    }
    let is_out = |status: &NodeStatus| has_settled(state, status, |voters| !voters.contains(&id));
    // Every group first demotes the member. A removed member is no longer listened to, and a group of two needs its
    // vote to continue.
    if state.published.status.borrow().voters.values().any(|voters| voters.contains(&id)) {
        change(state, MemberChange::AddLearner(id)).await?;
        if !wait_until(state, CHANGE_MAX, is_out).await && !force {
            return Err(Refused::Busy);
        }
    }
    let position = change(state, MemberChange::Remove(id)).await?;
    let followed = wait_until(state, CHANGE_MAX, is_out).await;
    let rest = if followed { String::new() } else { "; some shards have not applied the change yet".into() };
    let warning = if numbers.tolerance() == 0 { "; the cluster tolerates no failure" } else { "" };
    let numbers = after(&voters(&state.published.status.borrow()), Step::Unvote(id), |id| state.is_available(id));
    let note = format!(
        "{name} was removed: {} voters remain, {} are needed for a quorum{warning}{rest}",
        numbers.voters, numbers.needed
    );
    Ok(Done { position: Some(position), ..done(state, RECORDS, note) })
}

async fn demote<S: StateMachine>(state: &Arc<State<S>>, text: &str, force: bool) -> Result<Done, Refused> {
    let members = state.membership.members();
    let member = find(&members, text).ok_or_else(|| Refused::UnknownMember(text.into()))?;
    let name = &member.name;
    let id = member.id;
    if !members.configuration.voters.contains(&id) {
        let mut position = None;
        if !members.is_demoted(id) {
            position = Some(keep_from_voting(state, member.clone()).await?);
        }
        return Ok(Done { position, ..done(state, RECORDS, format!("{name} does not vote until it is promoted")) });
    }
    let numbers = after(&voters(&state.published.status.borrow()), Step::Unvote(id), |id| state.is_available(id));
    if numbers.voters == 0 || !(numbers.decides() || force) {
        return Err(Refused::Guard(numbers));
    }
    if id == state.me {
        // The next leader demotes this node.
        transfer(state, RECORDS, &Target::default(), TRANSFER_MAX).await?;
        return Err(Refused::NoLeader);
    }
    let position = change(state, MemberChange::AddLearner(id)).await?;
    let is_out = |status: &NodeStatus| has_settled(state, status, |voters| !voters.contains(&id));
    let followed = wait_until(state, CHANGE_MAX, is_out).await;
    let rest = if followed { "" } else { "; some shards have not applied the change yet" };
    let note = format!("demoted {name}; it does not vote until it is promoted: {numbers}{rest}");
    Ok(Done { position: Some(position), ..done(state, RECORDS, note) })
}

async fn promote<S: StateMachine>(state: &Arc<State<S>>, text: &str) -> Result<Done, Refused> {
    let members = state.membership.members();
    let member = find(&members, text).ok_or_else(|| Refused::UnknownMember(text.into()))?;
    let name = &member.name;
    let id = member.id;
    if members.configuration.voters.contains(&id) {
        return Ok(done(state, RECORDS, format!("{name} is already a voter")));
    }
    let numbers = after(&voters(&state.published.status.borrow()), Step::Vote(id), |id| state.is_available(id));
    if !numbers.decides() {
        return Err(Refused::Guard(numbers));
    }
    let mut position = None;
    if members.is_demoted(id) {
        // It is an ordinary learner again, which becomes a voter when it has caught up.
        position = Some(change(state, MemberChange::AddLearner(id)).await?);
    }
    let is_in = |status: &NodeStatus| has_settled(state, status, |voters| voters.contains(&id));
    let votes = wait_until(state, ADMISSION_MAX, is_in).await;
    let how = if votes { "is a voter now" } else { "becomes a voter when it has caught up" };
    Ok(Done { position, ..done(state, RECORDS, format!("{name} {how}: {numbers}")) })
}

/// Returns the member at a peer address. If there is none, introduces the node at that address and waits for its
/// admission.
pub(crate) async fn admitted<S: StateMachine>(state: &Arc<State<S>>, address: &str) -> Result<Member, Refused> {
    let known = |name: Option<&str>| {
        let members = state.membership.members();
        let found = members.iter().find(|member| member.peer == address || Some(member.name.as_str()) == name);
        found.cloned()
    };
    if let Some(member) = known(None) {
        return Ok(member);
    }
    let answer = introduce(state, &[address.to_owned()]).await.into_iter().next();
    let name = answer
        .unwrap_or_else(|| Err("this node is starting".into()))
        .map_err(|why| Refused::NotAdmitted(format!("{address}: {why}")))?;
    let mut status = state.published.status.subscribe();
    let admitted = async {
        loop {
            if let Some(member) = known(Some(&name)) {
                return member;
            }
            // The sender lives in `state`.
            let _ = status.changed().await;
        }
    };
    let late = |_| Refused::NotAdmitted(format!("{name} did not ask to join in time; see the log of {name}"));
    state.clock.timeout(ADMISSION_MAX, admitted).await.map_err(late)
}

async fn replace<S: StateMachine>(state: &Arc<State<S>>, text: &str, address: &str) -> Result<Done, Refused> {
    let members = state.membership.members();
    let votes = |member: &Member| members.configuration.voters.contains(&member.id);
    let Some(old) = find(&members, text) else {
        let already = members.iter().find(|member| member.peer == address && votes(member));
        let already = already.ok_or_else(|| Refused::UnknownMember(text.into()))?;
        return Ok(done(
            state,
            RECORDS,
            format!("{} is already a voter, and the cluster has no member {text}", already.name),
        ));
    };
    // Replacing a member by an existing voter would reduce the number of voters.
    if let Some(voter) = members.iter().find(|member| member.peer == address && member.id != old.id && votes(member)) {
        return Err(Refused::VotesAlready(voter.name.clone()));
    }
    if old.id == state.me {
        // The next leader performs the whole replacement: a node admitted before the transfer could become a voter too
        // early.
        transfer(state, RECORDS, &Target::default(), TRANSFER_MAX).await?;
        return Err(Refused::NoLeader);
    }
    let newcomer = admitted(state, address).await?;
    if newcomer.id == old.id {
        return Err(Refused::NotAdmitted(format!("{} itself has the address {address}", old.name)));
    }
    let step = Step::Succeed { of: old.id, by: newcomer.id };
    let numbers = after(&voters(&state.published.status.borrow()), step, |id| state.is_available(id));
    if !numbers.decides() {
        return Err(Refused::Guard(numbers));
    }
    if state.membership.members().configuration.voters.contains(&newcomer.id) {
        // The new member became a voter before the leader recorded whom it replaces.
        return remove(state, text, false).await;
    }
    let position = change(state, MemberChange::AddSuccessor { id: newcomer.id, of: old.id }).await?;
    let is_swapped = |status: &NodeStatus| {
        has_settled(state, status, |voters| voters.contains(&newcomer.id) && !voters.contains(&old.id))
    };
    let swapped = wait_until(state, ADMISSION_MAX, is_swapped).await;
    let how = if swapped { "has replaced" } else { "is catching up and will then replace" };
    let note = format!("{} {how} {}: {numbers}", newcomer.name, old.name);
    Ok(Done { position: Some(position), ..done(state, RECORDS, note) })
}

/// Changes the members of group 0, which this node leads; the other groups follow.
async fn change<S: StateMachine>(state: &Arc<State<S>>, change: MemberChange) -> Result<Position, Refused> {
    until_done(state, |client| Event::Change {
        shard: RECORDS,
        changes: vec![change],
        records: Vec::new(),
        client: Some(client),
    })
    .await
}

/// Keeps a learner of group 0, which this node leads, from becoming a voter by itself.
async fn keep_from_voting<S: StateMachine>(state: &Arc<State<S>>, learner: Member) -> Result<Position, Refused> {
    let admission = Joining { token: None, at: state.time(), replica: true };
    until_done(state, |client| Event::Admit { changes: Vec::new(), newcomer: learner.clone(), admission, client }).await
}

/// Requests a membership change from the loop; tries again while another one is in progress.
async fn until_done<S: StateMachine>(
    state: &State<S>,
    ask: impl Fn(ReplyTo<S>) -> Event<S, ReplyTo<S>>,
) -> Result<Position, Refused> {
    let begun = Instant::now();
    loop {
        let left = CHANGE_MAX.saturating_sub(begun.elapsed());
        match ask_loop(state, left, &ask).await {
            Err(Refused::Busy) if !left.is_zero() => tokio::time::sleep(CHANGE_RETRY_DELAY).await,
            outcome => return outcome,
        }
    }
}

/// Sends an event to the loop and waits until it is applied.
async fn ask_loop<S: StateMachine>(
    state: &State<S>,
    longest: Duration,
    ask: impl FnOnce(ReplyTo<S>) -> Event<S, ReplyTo<S>>,
) -> Result<Position, Refused> {
    let (sender, reply) = oneshot::channel();
    state.inbox.control(ask(ReplyTo::Local { sender, lane: None }));
    match state.clock.timeout(longest, reply).await {
        Ok(Ok(Reply::Applied { position, .. })) => Ok(position),
        Ok(Ok(Reply::Unavailable(Unavailable::Overloaded))) => Err(Refused::Busy),
        Ok(Ok(Reply::Unavailable(why))) if why.is_definite() => Err(Refused::NoLeader),
        _ => Err(Refused::Unknown),
    }
}

/// Waits until the node's status satisfies `is_so`. Returns false after `longest`.
async fn wait_until<S: StateMachine>(state: &State<S>, longest: Duration, is_so: impl Fn(&NodeStatus) -> bool) -> bool {
    let mut status = state.published.status.subscribe();
    // The sender lives in `state`.
    state.clock.timeout(longest, status.wait_for(|status| is_so(status))).await.is_ok()
}

fn done<S: StateMachine>(state: &State<S>, group: ShardId, note: String) -> Done {
    let status = state.published.status.borrow();
    let term = status.shards.iter().find(|shard| shard.shard == group).map_or(Term(0), |shard| shard.consensus.term);
    let leader = state.requests.routes.leader(group);
    let leader = state.membership.member(leader).map_or_else(|| Incarnation(leader).to_string(), |member| member.name);
    Done { term, leader, note, ..Done::default() }
}

async fn transfer<S: StateMachine>(
    state: &Arc<State<S>>,
    group: ShardId,
    to: &Target,
    longest: Millis,
) -> Result<Done, Refused> {
    let me = state.me;
    let term = {
        let status = state.published.status.borrow();
        let term = status.shards.iter().find(|shard| shard.shard == group).map(|shard| shard.consensus.term);
        term.unwrap_or_default()
    };
    let is_in = |id: u64, zone: &str| match id == me {
        true => state.peers.config.zone == zone,
        false => state.reports().get(&id).is_some_and(|(_, report)| report.zone == zone),
    };
    // Raft notices a lost member only after an election timeout; the connection ends at once.
    let reached = |zone: Option<&str>| -> Vec<Progress> {
        let progress = state.published.status.borrow().progress.get(&group).cloned().unwrap_or_default();
        let is_fit = |id: u64| id == me || (state.is_available(id) && zone.is_none_or(|zone| is_in(id, zone)));
        progress.into_iter().filter(|member| is_fit(member.id)).collect()
    };
    let choose = || match (&to.name, to.zone.as_deref()) {
        // If this node is in the zone, no transfer is needed.
        (None, Some(zone)) if is_in(me, zone) => Ok(me),
        (None, zone) => successor(me, &reached(zone), u64::MAX).ok_or_else(|| {
            Refused::TransferFailed(match zone {
                None => "no other voter can be reached".into(),
                Some(zone) => format!("no voter in zone {zone} can be reached"),
            })
        }),
        (Some(text), _) => {
            let member = find(&state.membership.members(), text).ok_or_else(|| Refused::UnknownMember(text.into()))?;
            let groups = voters(&state.published.status.borrow());
            let votes = groups.iter().any(|(of, voters)| *of == group && voters.contains(&member.id));
            if !votes {
                return Err(Refused::NotVoter(member.name));
            }
            if !state.is_available(member.id) {
                let why =
                    if state.is_hung(member.id) { "has a disk that does not respond" } else { "cannot be reached" };
                return Err(Refused::TransferFailed(format!("{} {why}", member.name)));
            }
            Ok(member.id)
        }
    };
    let mut target = choose()?;
    if target == me {
        return Ok(done(state, group, String::new()));
    }
    if let Some(link) = state.peers.links.get(target).filter(|_| to.name.is_some()) {
        // A member that has stepped down would hand the group over again. One of version 0.6 still does.
        let _ = link.act(&Actor::node(), &Action::EndHold).await;
    }
    let begun = Instant::now();
    // Another leader's term has begun, and that leader has committed an entry in it.
    let is_over = |status: &NodeStatus| {
        let shard = status.shards.iter().find(|shard| shard.shard == group);
        shard.is_some_and(|shard| {
            let leader = shard.consensus.leader;
            leader != 0 && leader != me && shard.consensus.term > term && shard.applied_term == shard.consensus.term
        })
    };
    loop {
        let left = longest.to_std().saturating_sub(begun.elapsed());
        state.inbox.control(Control::Transfer(group, target));
        // Raft aborts a transfer after an election timeout; then this loop tries again.
        if wait_until(state, left.min(state.peers.contact_max.to_std()), is_over).await {
            break;
        }
        if left.is_zero() {
            let name = done(state, group, String::new()).leader;
            let text = format!("the target did not take over within {} ms; {name} is still the leader", longest.0);
            return Err(Refused::TransferFailed(text));
        }
        // The target may be down by now. Without another candidate, try the same one again.
        target = choose().unwrap_or(target);
    }
    let leader = state.requests.routes.leader(group);
    if let Some(link) = state.peers.links.get(leader) {
        // Keeps the new leader from soon passing the group on for balance.
        let _ = link.act(&Actor::node(), &Action::Settle).await;
    }
    if leader != target && *to != Target::default() {
        // Another member became the leader; the caller asks that one for the transfer.
        return Err(Refused::NoLeader);
    }
    Ok(done(state, group, String::new()))
}

/// Makes this node avoid leading for `hold`, and tells the other members.
fn set_hold<S: StateMachine>(state: &State<S>, hold: Millis) {
    *state.health.held_until.lock() = state.clock.now().mono + hold;
    state.inbox.control(NodeControl::StepDown(hold));
    crate::health::exchange::report_to_all(state);
}

async fn step_down<S: StateMachine>(state: &Arc<State<S>>, hold: Millis) -> Result<Done, Refused> {
    let me = state.me;
    let progress = state.published.status.borrow().progress.clone();
    if progress.values().any(|progress| successor(me, progress, u64::MAX).is_none()) {
        return Err(Refused::TransferFailed("no other voter can be reached".into()));
    }
    set_hold(state, hold);
    let is_over = |status: &NodeStatus| {
        status.shards.iter().all(|shard| {
            let leader = shard.consensus.leader;
            leader != 0 && leader != me && shard.applied_term == shard.consensus.term
        })
    };
    if !wait_until(state, TRANSFER_MAX.to_std(), is_over).await {
        set_hold(state, Millis(0));
        return Err(Refused::TransferFailed("no other voter took over in time".into()));
    }
    Ok(done(state, RECORDS, String::new()))
}

/// Creates or revokes a token on the leader of group 0.
async fn perform_token<S: StateMachine>(state: &State<S>, step: &TokenStep) -> Result<Done, Refused> {
    // The leader's clock decides when a token expires.
    let at = state.time();
    let members = state.membership.members();
    let step = match step {
        TokenStep::Create { .. } if members.tokens().is_full(at) => {
            return Err(Refused::TooManyTokens(TOKENS_MAX));
        }
        TokenStep::Create { token, .. } => TokenStep::Create { token: token.clone(), at },
        TokenStep::Revoke(id) if members.tokens().get(*id).is_none() => return Err(Refused::UnknownToken(*id)),
        TokenStep::Revoke(id) => TokenStep::Revoke(*id),
    };
    let position = ask_loop(state, CHANGE_MAX, |client| Event::Token { step: step.clone(), client }).await?;
    match step {
        // Other tokens created at the same time have reached the limit.
        TokenStep::Create { token, .. } if state.membership.members().tokens().get(token.id).is_none() => {
            Err(Refused::TooManyTokens(TOKENS_MAX))
        }
        _ => Ok(Done {
            position: Some(position).filter(|at| at.index > Index(0)),
            ..done(state, RECORDS, String::new())
        }),
    }
}

/// Proposes a step of a restore on the leader of group 0.
pub(crate) async fn propose_restore<S: StateMachine>(state: &State<S>, step: RestoreStep) -> Result<Position, Refused> {
    if let RestoreStep::Begin(_) = step {
        let all = state.published.status.borrow().restores.clone();
        let first = all.get(&RECORDS).copied().unwrap_or_default();
        if first.pending || all.values().any(|own| own.done != first.done) {
            return Err(Refused::Busy);
        }
    }
    ask_loop(state, RESTORE_MAX, |client| Event::Restore { shard: RECORDS, step, client }).await
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: while a new data directory catches up, the name refers to the voter, but is not enough to remove it.
    #[test]
    fn a_name_refers_to_the_voter_first() {
        let named = |id: u64, name: &str| Member { id, name: name.into(), ..Member::default() };
        let mut members = Members::of_voters([named(1, "a"), named(2, "b"), named(3, "b")]);
        members.configuration.voters = vec![1, 3];
        assert_eq!(find(&members, "b").map(|member| member.id), Some(3));
        assert_eq!(find(&members, "0000000000000002").map(|member| member.id), Some(2));
        assert_eq!(find(&members, "c"), None);
        let both = Refused::AmbiguousName("0000000000000002 (learner), 0000000000000003 (voter)".into());
        assert_eq!(
            ["a", "0000000000000002", "b"].map(|text| check_unique(&members, text)),
            [Ok(()), Ok(()), Err(both)]
        );
    }
}
