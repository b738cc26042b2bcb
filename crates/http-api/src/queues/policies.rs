//! Routes of topics. A topic is the policy of the queue with its name.

use api::v1::Topic;
use api::v1::resources::{NewTopicPolicy, TopicChanges, TopicPage};
use api::{ApiResult, Code, Problem};
use auth::Action;
use base::Position;
use hyper::Method;
use service::filter::unknown_parameter;
use service::queues::{Policies, Required, StoredPolicy};

use crate::call::Call;
use crate::compat::dialect::may_be_from_codeq;
use crate::reads::{
    check_parameters, expected_version, list_id, next_page, only_read_options, page_request, read_options, reply,
};
use crate::redirect::Redirects;
use crate::reply::Reply;
use crate::route::{ResponseBody, Route};

const TOPIC: &str = "/v1/codeq/admin/topics/{command}";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, "/v1/codeq/admin/topics", Action::Inspect, |ctx, call, _| {
            Box::pin(list(&ctx.service.queues.policies, call))
        })
        .named("listTopics", "List the policies of queues")
        .query(&["prefix", "page", "read"])
        .returns::<TopicPage>(200),
        Route::new(Method::GET, TOPIC, Action::Inspect, |ctx, call, command| {
            Box::pin(get(&ctx.service.queues.policies, call, command))
        })
        .named("getTopic", "Read the policy of a queue")
        .query(&["read"])
        .returns::<Topic>(200),
        Route::new(Method::PUT, TOPIC, Action::Administer, |ctx, call, command| {
            Box::pin(put(&ctx.service.queues.policies, &ctx.redirects, call, command))
        })
        .named("putTopic", "Set the policy of a queue")
        .audited("policy")
        .query(&["ifMatch"])
        .takes::<NewTopicPolicy>()
        .returns::<Topic>(200)
        .returns::<Topic>(201),
        Route::new(Method::PATCH, TOPIC, Action::Administer, |ctx, call, command| {
            Box::pin(patch(&ctx.service.queues.policies, &ctx.redirects, call, command))
        })
        .named("patchTopic", "Change fields of the policy of a queue")
        .audited("policy")
        .query(&["ifMatch"])
        .takes::<TopicChanges>()
        .returns::<Topic>(200)
        .returns::<Topic>(201),
        Route::new(Method::DELETE, TOPIC, Action::Administer, |ctx, call, command| {
            Box::pin(delete(&ctx.service.queues.policies, &ctx.redirects, call, command))
        })
        .named("deleteTopic", "Delete the policy of a queue")
        .destructive()
        .audited("policy")
        .query(&["deletionPolicy", "ifMatch"])
        .responds(204, ResponseBody::Nothing),
    ]
}

async fn list(policies: &Policies, call: &Call) -> ApiResult<Reply> {
    let mut prefix = String::new();
    let page = page_request(call, list_id(call, "/v1/codeq/admin/topics"), |name, value| {
        match name {
            "prefix" => prefix = value.into(),
            _ => return Err(unknown_parameter(name)),
        }
        Ok(())
    })?;
    let found = policies.list(call.caller(), prefix, &page, &read_options(call)?).await?;
    Ok(reply(&found).link(next_page(call, found.value.next_cursor.as_deref())))
}

async fn get(policies: &Policies, call: &Call, command: &str) -> ApiResult<Reply> {
    Ok(reply(&policies.read(call.caller(), command, &only_read_options(call)?).await?))
}

async fn put(policies: &Policies, redirects: &Redirects, call: &Call, command: &str) -> ApiResult<Reply> {
    check_parameters(call)?;
    let required = if may_be_from_codeq(&call.head.headers) { Required::AsInCodeq } else { Required::Nothing };
    let write = policies.check_put(call.caller(), command, &call.body, required)?;
    let version = expected_version(call)?;
    redirects.check(call, [write.shard])?;
    policies.write(call.caller(), write, version).await.map(written)
}

async fn patch(policies: &Policies, redirects: &Redirects, call: &Call, command: &str) -> ApiResult<Reply> {
    check_parameters(call)?;
    let patch = policies.check_patch(call.caller(), command, &call.body)?;
    let version = expected_version(call)?;
    redirects.check(call, [patch.shard])?;
    policies.patch(call.caller(), patch, version).await.map(written)
}

async fn delete(policies: &Policies, redirects: &Redirects, call: &Call, command: &str) -> ApiResult<Reply> {
    let write = policies.check_delete(call.caller(), command)?;
    if call.query("deletionPolicy").as_deref() != Some("Delete") {
        let detail = "the settings of the server apply to the queue again; to confirm, set deletionPolicy to Delete";
        let problem = Problem::new(Code::ConfirmationRequired, detail).error("deletionPolicy=Delete is required");
        return Err(Box::new(problem.field("deletionPolicy")));
    }
    let version = expected_version(call)?;
    redirects.check(call, [write.shard])?;
    policies.write(call.caller(), write, version).await.map(written)
}

fn written((position, stored): (Position, Option<StoredPolicy>)) -> Reply {
    match stored {
        Some(StoredPolicy { topic, is_new }) => Reply::of(if is_new { 201 } else { 200 }, &topic).at(position),
        None => Reply::empty(204).at(position),
    }
}
