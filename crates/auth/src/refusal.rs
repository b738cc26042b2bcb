//! Why a token itself is refused.

use api::{Code, Problem};

/// The reason why a token was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// No provider accepts the token.
    Unknown,
    /// Only the provider of producers accepts the token, and the request is a worker's.
    OfProducer,
    /// Only the provider of workers accepts the token, and the request is a producer's.
    OfWorker,
    /// The token was valid until its expiry time.
    Expired,
    /// The token has no subject.
    NoSubject,
    /// The tenant claims are missing, invalid or contradictory.
    Tenant,
    /// The rules of the token's issuer give it no role.
    NoRole,
    /// The rules of the token's issuer give it a role, but not one valid tenant. Contains what they give instead.
    MappedTenant(&'static str),
    /// The token lacks claims that a worker needs. Contains codeQ's message.
    WorkerClaims(&'static str),
    /// The token of an issuer names no tenant.
    NoTenant,
    /// The claim that binds the token to a queue is invalid, or contradicts other claims. Contains the reason.
    Binding(&'static str),
}

impl Refusal {
    /// The error response.
    pub(crate) fn problem(self) -> Box<Problem> {
        let (code, error) = match self {
            Refusal::Unknown | Refusal::OfProducer | Refusal::OfWorker => (Code::InvalidCredentials, "invalid token"),
            Refusal::Expired => (Code::TokenExpired, "invalid token"),
            Refusal::NoSubject => (Code::InvalidCredentials, "workerId is required"),
            Refusal::Tenant | Refusal::NoTenant | Refusal::MappedTenant(_) => {
                (Code::TenantInvalid, "invalid tenant claims")
            }
            Refusal::NoRole => (Code::RoleRequired, "the token has no role"),
            Refusal::WorkerClaims(error) => (Code::WorkerClaimsMissing, error),
            Refusal::Binding(_) => (Code::EventTypeNotAllowed, "binding_scope_denied"),
        };
        Box::new(Problem::new(code, self.detail()).error(error))
    }

    /// The reason as a sentence.
    pub(crate) fn detail(self) -> String {
        match self {
            Refusal::NoTenant => {
                "the token names no tenant; add the claim tenantId, or set auth.defaultTenant on the server".into()
            }
            Refusal::Unknown | Refusal::NoSubject => {
                "the token is invalid; codeq token explain shows the reason".into()
            }
            Refusal::OfProducer => "the token is a producer's, and this request needs a worker's".into(),
            Refusal::OfWorker => "the token is a worker's, and this request needs a producer's".into(),
            Refusal::Expired => "the token has expired; get a new one".into(),
            Refusal::Tenant => "the token's tenant claims, or its subject, must contain one tenant name that matches \
                                [a-z][a-z0-9-]{1,62}"
                .into(),
            Refusal::NoRole => "the token is valid, but no rule of its issuer gives it a role".into(),
            Refusal::MappedTenant(given) => format!("the rules of the token's issuer give it {given}"),
            Refusal::WorkerClaims(_) => {
                "a worker token requires event types and scopes, or the role worker and queues".into()
            }
            Refusal::Binding(why) => format!("the token's claim codeq_binding is invalid: {why}"),
        }
    }
}
