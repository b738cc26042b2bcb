//! Finds out why a token is refused, for the log and for `codeq token explain`.

use std::sync::Arc;

use serde_json::{Map, Value};

use crate::issuer::Issuer;
use crate::jwt::{Token, quoted};
use crate::provider::Provider;

/// What the providers make of a token. The holder of the token may read all of it.
#[derive(Debug, Default)]
pub struct Diagnosis {
    /// Why a request with the token was refused, if it was.
    pub reason: String,
    /// The claims of a JSON Web Token, whether it is valid or not.
    pub claims: Option<Map<String, Value>>,
    /// The numbers of the issuer's rules that match a verified token, from 1.
    pub rules: Vec<usize>,
}

const OTHER_SIDE: &str = "it is valid, but only for the other side: producers and workers have separate providers, and \
                          a worker's token needs eventTypes";

impl Diagnosis {
    /// Examines a token with the current keys.
    pub(crate) fn of(token: &str, providers: &[&Provider]) -> Diagnosis {
        let read = Token::read(token);
        let issuers = || providers.iter().flat_map(|provider| provider.issuers());
        let named = read.as_ref().ok().and_then(Token::issuer);
        let (mut reasons, mut rules) = (Vec::new(), None);
        for provider in providers {
            let rights = provider.tokens().find(token).map(|accepted| &accepted.principal);
            reasons.extend(rights.map(|rights| rights.as_ref().map_or_else(|why| why.detail(), |_| OTHER_SIDE.into())));
        }
        for issuer in issuers().filter(|issuer| Some(issuer.name()) == named) {
            let rights = issuer.accept(token, |accepted| accepted.principal.clone());
            if rights.is_ok() {
                rules.get_or_insert_with(|| issuer.mapping.matching(&issuer.claims_of(token)));
            }
            reasons.push(match rights {
                Ok(Ok(_)) => OTHER_SIDE.into(),
                Ok(Err(refusal)) => refusal.detail(),
                Err(invalid) => invalid.to_string(),
            });
        }
        reasons.sort();
        reasons.dedup();
        let reason = match &read {
            _ if !reasons.is_empty() => reasons.join("; "),
            Ok(read) => unknown_issuer(read.issuer(), issuers()),
            Err(invalid) => invalid.to_string(),
        };
        Diagnosis { reason, claims: read.ok().map(|read| read.claims), rules: rules.unwrap_or_default() }
    }
}

fn unknown_issuer<'a>(named: Option<&str>, mut issuers: impl Iterator<Item = &'a Arc<Issuer>>) -> String {
    let Some(named) = named else { return "it names no issuer (iss)".into() };
    let is_near = issuers.any(|issuer| issuer.name().trim_end_matches('/') == named.trim_end_matches('/'));
    let hint = if is_near { "; a configured one differs only in the slash at its end" } else { "" };
    format!("its issuer {} is not configured{hint}", quoted(&named))
}
