//! `codeq top`: the overview of the dashboard in a terminal. Without a terminal, it prints the overview once.

mod order;
mod page;
mod screen;

use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use clap::Args;
use client::Client;
use crossterm::event::KeyCode;
use crossterm::terminal;

use crate::output;
use crate::remote::endpoint::EndpointArgs;
use crate::tasks::call::{CommandError, call};
use crate::tasks::top::order::Order;
use crate::tasks::top::page::read_page;
use crate::tasks::top::screen::{Screen, next_key};

/// Number of queues without a terminal.
const QUEUES_MAX: usize = 20;

/// Time that an update reads, in milliseconds: the curves and a reserve for late updates.
const WINDOW_MS: u64 = 65_000;

#[derive(Args)]
pub(crate) struct TopArgs {
    /// Sort order of the queues.
    #[arg(long, value_enum, default_value_t = Order::Ready)]
    order: Order,
    /// Time between two updates.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = crate::duration::duration)]
    interval: Duration,
    #[command(flatten)]
    endpoint: EndpointArgs,
}

/// Shows the overview until the user ends it.
pub(crate) fn run(args: &TopArgs) -> ExitCode {
    call(&args.endpoint, |client| async move {
        if !std::io::stdout().is_terminal() {
            read_page(&client, args.order, QUEUES_MAX, 0)
                .await?
                .lines(0)
                .iter()
                .for_each(|line| output::data(&line.text));
            return Ok(());
        }
        watch(&client, args).await
    })
}

async fn watch(client: &Client, args: &TopArgs) -> Result<(), CommandError> {
    // The first answer decides whether the command can work at all, before it takes the screen.
    let mut page = read_page(client, args.order, QUEUES_MAX, 0).await?;
    let screen = Screen::take().context("cannot use the terminal")?;
    let mut order = args.order;
    let mut is_paused = false;
    let mut problem = None;
    loop {
        // Some terminals do not know their size.
        let size = terminal::size().ok().filter(|(width, height)| *width > 0 && *height > 0);
        let (width, height) = size.unwrap_or((80, 24));
        screen
            .draw(&page, order, is_paused, problem.as_deref(), (width, height))
            .context("cannot write to the terminal")?;
        let is_due = match next_key(args.interval).context("cannot read from the terminal")? {
            None => !is_paused,
            Some(KeyCode::Char('q') | KeyCode::Esc) => return Ok(()),
            Some(KeyCode::Char('p' | ' ')) => {
                is_paused = !is_paused;
                !is_paused
            }
            Some(KeyCode::Char(key)) => match Order::ALL.iter().find(|column| column.key == key) {
                Some(column) => {
                    order = column.order;
                    true
                }
                None => false,
            },
            Some(_) => false,
        };
        if is_due {
            // After a failure, the last page stays with its time.
            let since = page.overview.now.saturating_sub(WINDOW_MS);
            match read_page(client, order, usize::from(height), since).await {
                Ok(new) => (page, problem) = (new, None),
                Err(error) => problem = Some(error.to_string()),
            }
        }
    }
}
