//! Join tokens: an administrator creates a token for a new node, lists the tokens, and revokes them.

use api::v1::cluster::members::ActionDone;
use api::v1::cluster::tokens::{CreatedJoinToken, JoinToken, JoinTokenRequest, JoinTokens, TTL_MS_MAX};
use api::{ApiResult, Code, Problem};
use auth::Action;
use base::Millis;
use cluster::{Grant, JoinSecret, Meeting, TOKEN_TTL, TOKEN_TTL_MAX};
use hyper::Method;
use service::shards::Shards;

use crate::call::Call;
use crate::cluster::actions::{body, perform, problem, reply};
use crate::reply::Reply;
use crate::route::{Route, ready};

const _: () = assert!(TTL_MS_MAX == TOKEN_TTL_MAX.0, "the schema states the limit of the cluster");

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/cluster/tokens", Action::AdministerCluster, |ctx, _, _| ready(list(&ctx.shards)))
            .named("listJoinTokens", "List join tokens")
            .returns::<JoinTokens>(200),
        Route::new(Method::POST, "/cluster/tokens", Action::AdministerCluster, |ctx, call, _| {
            Box::pin(create(&ctx.shards, call))
        })
        .named("createJoinToken", "Create a join token")
        .audited("join token")
        .query(&["actionWait"])
        .may_take::<JoinTokenRequest>()
        .returns::<CreatedJoinToken>(200),
        Route::new(Method::DELETE, "/cluster/tokens/{id}", Action::AdministerCluster, |ctx, call, id| {
            Box::pin(revoke(&ctx.shards, call, id))
        })
        .named("revokeJoinToken", "Revoke a join token")
        .audited("join token")
        .query(&["actionWait"])
        .returns::<ActionDone>(200),
    ]
}

/// Lists the join tokens, without their secrets.
fn list(shards: &Shards) -> ApiResult<Reply> {
    shards.check_running()?;
    let (tokens, now) = shards.node().tokens();
    let tokens = tokens.iter().map(|token| to_api(token, Millis(token.expires.0.saturating_sub(now.0)))).collect();
    Ok(Reply::of(200, &JoinTokens { tokens }))
}

/// Creates a join token. Only this response contains its secret.
async fn create(shards: &Shards, call: &Call) -> ApiResult<Reply> {
    let JoinTokenRequest { ttl_ms, once, replica } = body(call)?;
    let ttl = ttl_ms.map_or(TOKEN_TTL, Millis);
    if !(1..=TTL_MS_MAX).contains(&ttl.0) {
        let detail = format!("ttlMs must be between 1 and {TTL_MS_MAX} (30 days)");
        return Err(Box::new(Problem::new(Code::InvalidField, detail).field("ttlMs")));
    }
    shards.check_running()?;
    let meeting = shards.node().meeting().map_err(|refused| problem(&refused))?;
    let grant = Grant { ttl, once, replica };
    let (secret, token, done) = perform(shards, call, |node| async move { node.create_token(grant).await }).await?;
    let created = CreatedJoinToken {
        ok: true,
        created: to_api(&token, ttl),
        token: secret.reveal(),
        command: command(&meeting, &secret, replica),
    };
    Ok(Reply::of(200, &created).at_all(done.position))
}

/// Revokes a join token: it admits no more nodes.
async fn revoke(shards: &Shards, call: &Call, id: &str) -> ApiResult<Reply> {
    let unknown = |_| Problem::new(Code::UnknownToken, format!("there is no join token {id}"));
    let id = u64::from_str_radix(id, 16).map_err(unknown)?;
    perform(shards, call, |node| async move { node.revoke_token(id).await }).await.map(reply)
}

fn to_api(token: &cluster::JoinToken, expires_in: Millis) -> JoinToken {
    JoinToken {
        id: format!("{:016x}", token.id),
        expires_in_ms: expires_in.0,
        once: token.once,
        replica: token.replica,
        uses: token.uses,
    }
}

/// The command that starts the new node. Values that the operator must replace are in capitals.
fn command(meeting: &Meeting, secret: &JoinSecret, replica: bool) -> String {
    let mut words = vec![
        format!("CODEQ_JOIN_TOKEN={}", secret.reveal()),
        "codeq serve --data-dir DIRECTORY --node-id NAME --raft-addr :7000 --raft-advertise HOST:7000".into(),
        format!("--join {}", meeting.addresses.join(",")),
        format!("--cluster-token {} --shards {}", meeting.label, meeting.shards),
    ];
    if replica {
        words.push("--replica".into());
    }
    if meeting.encrypted {
        words.push("--peer-cert NAME.crt --peer-key NAME.key --peer-ca ca.crt".into());
    }
    if meeting.has_secret {
        words.push("--cluster-secret-file FILE".into());
    }
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: the command is complete. It passes the token in the environment, and has every flag that the cluster
    /// requires.
    #[test]
    fn the_command_has_all_flags_that_a_new_node_needs() {
        let secret = JoinSecret::read(&format!("codeq_join_{:016x}_{}", 5, "7".repeat(64))).expect("it is a token");
        let meeting = Meeting {
            addresses: vec!["a:7000".into(), "b:7000".into()],
            label: "blue".into(),
            shards: 4,
            encrypted: false,
            has_secret: false,
        };
        let plain = command(&meeting, &secret, false);
        let expected = "codeq serve --data-dir DIRECTORY --node-id NAME --raft-addr :7000 --raft-advertise HOST:7000 \
                        --join a:7000,b:7000 --cluster-token blue --shards 4";
        assert_eq!(plain, format!("CODEQ_JOIN_TOKEN={} {expected}", secret.reveal()));
        let all = command(&Meeting { encrypted: true, has_secret: true, ..meeting }, &secret, true);
        let rest = "--replica --peer-cert NAME.crt --peer-key NAME.key --peer-ca ca.crt --cluster-secret-file FILE";
        assert_eq!(all, format!("{plain} {rest}"));
    }
}
