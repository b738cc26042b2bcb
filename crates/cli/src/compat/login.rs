//! `codeq auth login`: gets a token from an identity server, exchanges it for an access token, and stores that.

use std::collections::BTreeMap;

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use client::{AnyRequest, Client, Repeat};
use serde_json::{Value, json};

use crate::compat::options::GlobalArgs;
use crate::compat::prompt::{prompt, prompt_secret};
use crate::output;
use crate::remote::codeq_profile::{File, Profile, Request};
use crate::remote::tokens::variable;
use crate::runtime::block_on;

#[derive(Args)]
pub(super) struct LoginArgs {
    /// Email address.
    #[arg(long)]
    email: Option<String>,
    /// Password. Without it, the command asks for it.
    #[arg(long)]
    password: Option<String>,
    /// URL of the login. {{apiKey}} and {{iamBaseUrl}} stand for the values of the profile.
    #[arg(long, value_name = "URL")]
    login_url: Option<String>,
    /// HTTP method of the login.
    #[arg(long)]
    method: Option<String>,
    /// Content type of the login.
    #[arg(long)]
    content_type: Option<String>,
    /// Body of the login. {{email}} and {{password}} stand for the credentials.
    #[arg(long)]
    payload: Option<String>,
    /// File with the body of the login.
    #[arg(long, value_name = "FILE")]
    payload_file: Option<std::path::PathBuf>,
    /// Where the response has the token: names separated by dots.
    #[arg(long, value_name = "PATH")]
    token_path: Option<String>,
    /// Header of the login. Can be repeated.
    #[arg(long, value_name = "NAME: VALUE")]
    header: Vec<String>,
    /// URL of the exchange.
    #[arg(long, value_name = "URL")]
    exchange_url: Option<String>,
    /// HTTP method of the exchange.
    #[arg(long, value_name = "METHOD")]
    exchange_method: Option<String>,
    /// Content type of the exchange.
    #[arg(long, value_name = "CONTENT_TYPE")]
    exchange_content_type: Option<String>,
    /// Where the response to the exchange has the token.
    #[arg(long, value_name = "PATH")]
    exchange_token_path: Option<String>,
    /// Audience of the access token.
    #[arg(long)]
    audience: Option<String>,
    /// Tenant of the access token.
    #[arg(long, value_name = "TENANT")]
    tenant_id: Option<String>,
    /// Scope of the access token. Can be repeated.
    #[arg(long)]
    scope: Vec<String>,
    /// Header of the exchange. Can be repeated.
    #[arg(long, value_name = "NAME: VALUE")]
    exchange_header: Vec<String>,
    /// Store the token of the login, without an exchange.
    #[arg(long)]
    no_exchange: bool,
    /// Store the options of login and exchange in the profile.
    #[arg(
        long,
        num_args = 0..=1,
        require_equals = true,
        default_value_t = true,
        default_missing_value = "true",
        action = clap::ArgAction::Set
    )]
    save: bool,
    /// Ask no questions.
    #[arg(long)]
    no_prompt: bool,
}

/// The requests for login and exchange: those of the profile, or else those of codeQ's identity server.
pub(super) fn settings(profile: &Profile) -> (Request, Request) {
    let request = |url: &str, token_path: &str| Request {
        url_template: url.into(),
        method: "POST".into(),
        content_type: "application/json".into(),
        token_path: token_path.into(),
        ..Request::default()
    };
    let (mut login, mut exchange) = (profile.auth.login.clone(), profile.auth.exchange.clone());
    if login.url_template.is_empty() {
        let body_template = r#"{"email":"{{email}}","password":"{{password}}"}"#.into();
        login = Request { body_template, ..request("{{iamBaseUrl}}/signInWithPassword?key={{apiKey}}", "idToken") };
    }
    if exchange.url_template.is_empty() {
        let audience = "codeq-producer".into();
        exchange = Request { audience, ..request("{{iamBaseUrl}}/token/exchange?key={{apiKey}}", "accessToken") };
    }
    (login, exchange)
}

pub(super) fn login(global: &GlobalArgs, args: &LoginArgs) -> Result<()> {
    let ask = |given: &Option<String>, ask: &dyn Fn() -> Result<String>| match given {
        Some(given) => Ok(given.trim().to_owned()),
        None if args.no_prompt => Ok(String::new()),
        None => ask(),
    };
    let email = ask(&args.email, &|| prompt("Email", ""))?;
    let password = ask(&args.password, &|| prompt_secret("Password"))?;
    if email.is_empty() || password.is_empty() {
        bail!("email and password are required");
    }
    let mut file = File::read()?;
    let name = file.name(global.profile.as_deref());
    let profile = file.profiles.entry(name.clone()).or_default();
    for (option, variable, place) in [
        (&global.iam_base_url, variable("CODEQ_IAM_BASE_URL"), &mut profile.iam_base_url),
        (&global.iam_api_key, variable("CODEQ_IAM_API_KEY"), &mut profile.iam_api_key),
    ] {
        if let Some(chosen) = option.clone().or(variable) {
            *place = chosen;
        }
    }
    let (mut login, mut exchange) = settings(profile);
    let body = args
        .payload_file
        .as_ref()
        .map(|path| std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display())));
    for (option, place) in [
        (&args.login_url, &mut login.url_template),
        (&args.method, &mut login.method),
        (&args.content_type, &mut login.content_type),
        (&args.token_path, &mut login.token_path),
        (&body.transpose()?.or_else(|| args.payload.clone()), &mut login.body_template),
        (&args.exchange_url, &mut exchange.url_template),
        (&args.exchange_method, &mut exchange.method),
        (&args.exchange_content_type, &mut exchange.content_type),
        (&args.exchange_token_path, &mut exchange.token_path),
        (&args.audience, &mut exchange.audience),
        (&args.tenant_id, &mut exchange.tenant_id),
    ] {
        if let Some(text) = option.as_ref().filter(|text| !text.trim().is_empty()) {
            place.clone_from(text);
        }
    }
    if !args.scope.is_empty() {
        exchange.scopes.clone_from(&args.scope);
    }
    login.headers.extend(headers(&args.header)?);
    exchange.headers.extend(headers(&args.exchange_header)?);

    let values = BTreeMap::from([
        ("email", email.as_str()),
        ("password", &password),
        ("apiKey", &profile.iam_api_key),
        ("iamBaseUrl", profile.iam_base_url.trim_end_matches('/')),
    ]);
    let is_json = login.content_type.contains("json");
    let body = fill_template(&login.body_template, &values, is_json)?;
    let mut token = token_of("login", &login, &values, body)?;
    if !args.no_exchange {
        let mut body = json!({ "idToken": token });
        for (name, text) in [("audience", &exchange.audience), ("tenantId", &exchange.tenant_id)] {
            if !text.trim().is_empty() {
                body[name] = text.trim().into();
            }
        }
        if !exchange.scopes.is_empty() {
            body["scopes"] = json!(exchange.scopes);
        }
        token = token_of("token exchange", &exchange, &values, body.to_string())?;
    }
    (profile.token, profile.producer_token) = (token.clone(), token);
    if args.save {
        (profile.auth.login, profile.auth.exchange) = (login, exchange);
    }
    file.select(&name).write()?;
    output::data(&format!("[OK] Logged in. Token stored for '{name}'"));
    Ok(())
}

fn headers(given: &[String]) -> Result<BTreeMap<String, String>> {
    let read = |text: &String| {
        let (name, value) =
            text.split_once(':').ok_or_else(|| anyhow!("invalid header: {text} (expected Key: Value)"))?;
        Ok((name.trim().to_owned(), value.trim().to_owned()))
    };
    given.iter().map(read).collect()
}

/// Sends a request to the identity server and returns the token in its response. `what` names the request in messages.
fn token_of(what: &str, request: &Request, values: &BTreeMap<&str, &str>, body: String) -> Result<String> {
    let url = fill_template(&request.url_template, values, false)?;
    let begin = url.find("://").map(|place| place + 3);
    let begin = begin.with_context(|| {
        format!("{what}: {url:?} is not a URL; name the identity server with --iam-base-url or CODEQ_IAM_BASE_URL")
    })?;
    let (server, path) = url.split_at(url[begin..].find('/').map_or(url.len(), |place| begin + place));
    let path = if path.is_empty() { "/" } else { path };
    let mut sent = match &*request.method.to_ascii_uppercase() {
        "" | "POST" => AnyRequest::post(path, body, Repeat::IfDefinite),
        "PATCH" => AnyRequest::patch(path, body, Repeat::IfDefinite),
        "GET" => AnyRequest::get(path),
        other => bail!("{what}: the method {other} is not supported; use POST, PATCH or GET"),
    };
    sent = sent.header(
        "content-type",
        if request.content_type.is_empty() { "application/json" } else { &request.content_type },
    );
    for (name, value) in &request.headers {
        sent = sent.header(name, value);
    }
    // CODEQ_CA names the authorities of codeq's servers. The identity server is another one.
    let client = Client::builder([server]).build()?;
    let answer = block_on(client.first_answer(sent))?.with_context(|| format!("{what} failed"))?;
    if answer.status != 200 {
        bail!("{what} failed ({}): {}", answer.status, String::from_utf8_lossy(&answer.body));
    }
    let response: Value =
        serde_json::from_slice(&answer.body).with_context(|| format!("{what}: invalid JSON response"))?;
    let found =
        request.token_path.split('.').filter(|name| !name.is_empty()).fold(&response, |value, name| &value[name]);
    let token = found.as_str().filter(|token| !token.trim().is_empty());
    Ok(token.with_context(|| format!("{what}: the response has no token at {:?}", request.token_path))?.to_owned())
}

/// Replaces each `{{name}}`, also written `{{.name}}`, with its value. In JSON, the value is escaped as part of a
/// string.
fn fill_template(template: &str, values: &BTreeMap<&str, &str>, is_json: bool) -> Result<String> {
    let mut text = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("{{") {
        let (name, after) = after.split_once("}}").ok_or_else(|| anyhow!("}}}} is missing in {template:?}"))?;
        let name = name.trim().trim_start_matches('.');
        let value = values.get(name).ok_or_else(|| anyhow!("unknown name {name:?} in {template:?}"))?;
        text.push_str(before);
        if is_json {
            let quoted = Value::from(*value).to_string();
            text.push_str(&quoted[1..quoted.len() - 1]);
        } else {
            text.push_str(value);
        }
        rest = after;
    }
    Ok(text + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_replace_their_names() {
        let values = BTreeMap::from([("email", "a@b"), ("password", "x\"\\y")]);
        let check = |template: &str, is_json: bool, expected: Option<&str>| {
            assert_eq!(fill_template(template, &values, is_json).ok().as_deref(), expected, "{template}");
        };
        check("/{{email}}/{{ .email }}?{{password}}", false, Some("/a@b/a@b?x\"\\y"));
        check(r#"{"p":"{{password}}"}"#, true, Some(r#"{"p":"x\"\\y"}"#));
        check("{}", true, Some("{}"));
        check("{{other}}", false, None);
        check("{{email", false, None);
    }
}
