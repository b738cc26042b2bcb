//! Runs a command that works with tasks: creates its client, prints its responses and reports its error.

use std::process::ExitCode;

use api::v1::resources::Whoami;
use clap::{Args, ValueEnum};
use client::{Answer, AnyRequest, Client, Error, Warning};
use serde::de::DeserializeOwned;

use crate::exit::{NOT_FOUND, UNAVAILABLE, status_of};
use crate::output;
use crate::output::fields::FieldArgs;
use crate::output::record::{Format, render};
use crate::remote::endpoint::EndpointArgs;
use crate::remote::tokens::Side;
use crate::remote::wording;
use crate::runtime::block_on;

/// The server and output options.
#[derive(Args)]
pub(crate) struct CallArgs {
    /// Output format.
    #[arg(short, long, value_enum, default_value_t = OutputFormat::Table, conflicts_with = "fields")]
    output: OutputFormat,
    #[command(flatten)]
    fields: FieldArgs,
    #[command(flatten)]
    pub(crate) endpoint: EndpointArgs,
}

/// Output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum OutputFormat {
    /// One line per field or item.
    Table,
    /// One JSON value per line, as the server sent it.
    Json,
}

/// The reason why a command failed.
pub(crate) enum CommandError {
    /// A request failed.
    Request(Error),
    /// A request failed whose body the user has written as JSON.
    JsonRequest(Error),
    /// A local error.
    Local(anyhow::Error),
    /// Nothing was found.
    NotFound(String),
    /// The command failed after a part of its work had taken effect.
    Partial(Box<CommandError>),
}

impl From<Error> for CommandError {
    fn from(error: Error) -> CommandError {
        CommandError::Request(error)
    }
}

impl From<anyhow::Error> for CommandError {
    fn from(error: anyhow::Error) -> CommandError {
        CommandError::Local(error)
    }
}

/// Runs `work` with the client of a producer or an administrator, and returns the exit status.
pub(crate) fn call<W: Future<Output = Result<(), CommandError>>>(
    endpoint: &EndpointArgs,
    work: impl FnOnce(Client) -> W,
) -> ExitCode {
    call_as(Side::Producer, endpoint, work)
}

/// Like [`call`], for `work` that deletes `what`, unless that is `None`. Names it and its tenant before and after.
pub(crate) fn deletion<W: Future<Output = Result<(), CommandError>>>(
    endpoint: &EndpointArgs,
    what: Option<String>,
    work: impl FnOnce(Client) -> W,
) -> ExitCode {
    call(endpoint, |client| async move {
        let Some(what) = what else { return work(client).await };
        let tenant = rights(&client).await?.tenant_id;
        // Without a tenant, the server refuses the deletion with the reason.
        let say =
            |verb: &str| (!tenant.is_empty()).then(|| output::note(&format!("{verb} {what} in the tenant {tenant}")));
        say("deleting");
        work(client).await?;
        say("deleted");
        Ok(())
    })
}

/// Returns the rights of the token of `client`.
pub(crate) async fn rights(client: &Client) -> Result<Whoami<String>, CommandError> {
    Ok(client.send(AnyRequest::get("/v1/codeq/whoami")).await?.json()?)
}

/// Runs `work` with a client and returns the exit status.
pub(crate) fn call_as<W: Future<Output = Result<(), CommandError>>>(
    side: Side,
    endpoint: &EndpointArgs,
    work: impl FnOnce(Client) -> W,
) -> ExitCode {
    conclude(async { work(endpoint.client(side)?).await })
}

/// Runs a command that creates its own clients, and returns the exit status.
pub(crate) fn conclude(work: impl Future<Output = Result<(), CommandError>>) -> ExitCode {
    match block_on(work) {
        Ok(Ok(())) => ExitCode::SUCCESS,
        Ok(Err(error)) => error.report(),
        Err(error) => CommandError::Local(error).report(),
    }
}

impl CommandError {
    /// Records whether the command had an effect before this error. The status of an unavailable server promises that
    /// it had none.
    pub(crate) fn after_effect(self, had_effect: bool) -> CommandError {
        if had_effect { CommandError::Partial(Box::new(self)) } else { self }
    }

    /// Prints the error and returns its exit status.
    fn report(&self) -> ExitCode {
        self.print();
        ExitCode::from(self.status())
    }

    fn print(&self) {
        match self {
            CommandError::Partial(error) => error.print(),
            CommandError::Local(error) => output::note(&format!("error: {error:#}")),
            CommandError::NotFound(what) => output::note(what),
            CommandError::JsonRequest(error) => output::note(&format!("error: {}", wording::of_json_error(error))),
            CommandError::Request(error) => {
                output::note(&format!("error: {}", wording::of_error(error)));
                if let Some(hint) = wording::hint(error) {
                    output::note(&format!("hint: {hint}"));
                }
            }
        }
    }

    fn status(&self) -> u8 {
        match self {
            CommandError::Local(_) => 1,
            CommandError::NotFound(_) => NOT_FOUND,
            CommandError::Request(error) | CommandError::JsonRequest(error) => status_of(error),
            CommandError::Partial(error) => match error.status() {
                UNAVAILABLE => 1,
                status => status,
            },
        }
    }
}

impl CallArgs {
    pub(crate) fn format(&self) -> Format<'_> {
        match self.output {
            _ if self.fields.are_given() => Format::Fields(&self.fields),
            OutputFormat::Table => Format::Table,
            OutputFormat::Json => Format::Json,
        }
    }

    /// Prints a response.
    pub(crate) fn print(&self, answer: &Answer) {
        print_warnings(answer);
        output::data(&render(&answer.body, self.format()));
    }

    /// Prints a response. `text` replaces its table.
    pub(crate) fn print_as<T: DeserializeOwned>(
        &self,
        answer: &Answer,
        text: impl FnOnce(&T) -> String,
    ) -> Result<(), CommandError> {
        if self.format() == Format::Table {
            print_warnings(answer);
            output::data(&text(&answer.json()?));
        } else {
            self.print(answer);
        }
        Ok(())
    }
}

/// Prints the parts of a request that the server has changed or ignored, on standard error.
pub(crate) fn print_warnings(answer: &Answer) {
    for Warning { detail, .. } in answer.warnings() {
        output::note(&format!("warning: {}", wording::with_flag_names(&detail, "", "")));
    }
}
