//! Asks about other actions than that of a request's route, to show what its token may do.

use std::borrow::Cow;

use auth::{Action, Authenticator, Credentials};
use transport::Source;

use crate::call::{Call, named_tenant};
use crate::credentials::{Token, bearer};
use crate::state::HttpState;

/// Checks further rights of an authenticated request.
pub(crate) struct Rights<'a> {
    auth: &'a Authenticator,
    authorization: Option<Cow<'a, [u8]>>,
    tenant: Option<String>,
    from: Source,
}

impl<'a> Rights<'a> {
    /// Returns the rights of the token that `call` sends.
    pub(crate) fn of(state: &'a HttpState, call: &'a Call) -> Rights<'a> {
        let authorization = Token::of(state.node(), &call.head).map(|token| token.authorization);
        let tenant = named_tenant(&call.head).map(|tenant| tenant.to_string());
        Rights { auth: &state.auth, authorization, tenant, from: call.from }
    }

    /// Returns the rights of a token that a client offers in a body.
    pub(crate) fn of_token(auth: &'a Authenticator, token: &str, from: Source) -> Rights<'a> {
        Rights { auth, authorization: Some(bearer(token).into()), tenant: None, from }
    }

    pub(crate) fn credentials(&self) -> Credentials<'_> {
        Credentials {
            authorization: self.authorization.as_deref(),
            tenant: self.tenant.as_deref(),
            from: self.from.address(),
        }
    }

    /// Returns why the token does not permit `action`. `None`: it does.
    pub(crate) fn refusal(&self, action: Action) -> Option<String> {
        let checked = match self.authorization {
            None if self.from == Source::Socket => self.auth.owner(action, self.tenant.as_deref()).map(drop),
            _ => self.auth.allows(action, &self.credentials()),
        };
        checked.err().map(|problem| problem.detail)
    }
}
