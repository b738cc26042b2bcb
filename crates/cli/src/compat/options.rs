//! The options that all of codeQ's commands have.

use clap::Args;
use clap::builder::BoolishValueParser;

/// Options of all commands. Each one overrides its environment variable, which overrides a profile that is not named.
#[derive(Args, Debug, Default)]
pub(super) struct GlobalArgs {
    /// URL of the server. Environment: CODEQ_BASE_URL; without a profile also CODEQ_ENDPOINTS.
    #[arg(long, global = true, value_name = "URL")]
    pub(super) base_url: Option<String>,
    /// URL of the identity server. Environment: CODEQ_IAM_BASE_URL.
    #[arg(long, global = true, value_name = "URL")]
    pub(super) iam_base_url: Option<String>,
    /// API key of the identity server. Environment: CODEQ_IAM_API_KEY.
    #[arg(long, global = true, value_name = "KEY")]
    pub(super) iam_api_key: Option<String>,
    /// Producer token. Environment: CODEQ_PRODUCER_TOKEN.
    #[arg(long, global = true, value_name = "TOKEN")]
    pub(super) producer_token: Option<String>,
    /// Worker token. Environment: CODEQ_WORKER_TOKEN.
    #[arg(long, global = true, value_name = "TOKEN")]
    pub(super) worker_token: Option<String>,
    /// Request administrator rights from a server in development. Environment: CODEQ_ADMIN. Default: true for a server
    /// on this machine.
    #[arg(
        long,
        global = true,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_parser = BoolishValueParser::new()
    )]
    pub(super) admin: Option<bool>,
    /// Profile. Environment: CODEQ_PROFILE.
    #[arg(long, global = true, value_name = "NAME")]
    pub(super) profile: Option<String>,
}
