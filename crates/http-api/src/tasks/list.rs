//! Routes that list tasks and dead letters.

use api::ApiResult;
use api::v1::resources::TaskPage;
use auth::Action;
use hyper::Method;
use queue::listing::Order;
use service::filter::bad;
use service::lists::{Include, Lists, NamedStates, TaskList};

use crate::call::Call;
use crate::reads::{list_id, next_page, page_request, read_options, with_state};
use crate::reply::Reply;
use crate::route::Route;

/// What distinguishes the two lists.
struct Kind {
    path: &'static str,
    is_of_dead: bool,
    /// Its orders with their names. The first one is the default.
    orders: &'static [(Order, &'static str)],
    /// The names of its orders, for an error.
    order_names: &'static str,
}

const TASKS: Kind = Kind {
    path: "/v1/codeq/tasks",
    is_of_dead: false,
    orders: &[
        (Order::Created { descending: true }, "-created"),
        (Order::Created { descending: false }, "created"),
        (Order::Finished { descending: true }, "-finished"),
        (Order::Queue, "queue"),
    ],
    order_names: "created, -created, -finished or queue",
};

const DEAD_LETTERS: Kind = Kind {
    path: "/v1/codeq/dlq",
    is_of_dead: true,
    orders: &[(Order::Finished { descending: true }, "-finished"), (Order::Finished { descending: false }, "finished")],
    order_names: "finished or -finished",
};

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(Method::GET, TASKS.path, Action::List, |ctx, call, _| {
            Box::pin(list(&ctx.service.lists, call, &TASKS))
        })
        .named("listTasks", "List or search tasks")
        .of_all_tenants()
        .query(&["filter", "states", "turn", "order", "include", "page", "read"])
        .returns::<TaskPage<'_>>(200),
        Route::new(Method::GET, DEAD_LETTERS.path, Action::List, |ctx, call, _| {
            Box::pin(list(&ctx.service.lists, call, &DEAD_LETTERS))
        })
        .named("listDeadLetters", "List dead letters")
        .of_all_tenants()
        .query(&["filter", "deadOrder", "include", "page", "read"])
        .returns::<TaskPage<'_>>(200),
    ]
}

async fn list(lists: &Lists, call: &Call, kind: &Kind) -> ApiResult<Reply> {
    let mut list = TaskList {
        conditions: lists.conditions(call.caller()),
        states: NamedStates::default(),
        is_of_dead: kind.is_of_dead,
        order: kind.orders[0].0,
        include: Include::default(),
    };
    let page = page_request(call, list_id(call, kind.path), |name, value| {
        match name {
            "order" => {
                let known = kind.orders.iter().find(|(_, known)| *known == value);
                list.order = known.ok_or_else(|| bad(name, value, kind.order_names))?.0;
            }
            "state" => list.conditions.add(name, list.states.note(value))?,
            "hasTurn" if !kind.is_of_dead => list.conditions.add_turn(name, value)?,
            "include" => list.include = read_include(value)?,
            _ => list.conditions.add(name, value)?,
        }
        Ok(())
    })?;
    let found = lists.tasks(call.caller(), list, &page, &read_options(call)?).await?;
    let body = found.value.to_api(&call.principal);
    Ok(with_state(Reply::of(200, &body), &found).link(next_page(call, body.next_cursor.as_deref())))
}

fn read_include(text: &str) -> ApiResult<Include> {
    let mut include = Include::default();
    for part in text.split(',').filter(|part| !part.is_empty()) {
        match part {
            "payload" => include.payload = true,
            "result" => include.result = true,
            "preview" => include.preview = true,
            _ => return Err(bad("include", text, "payload, result, preview or several of them, separated by commas")),
        }
    }
    Ok(include)
}
