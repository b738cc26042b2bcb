//! The terminal in full-screen mode: draws a page and reads keys.

use std::io::Write;
use std::time::Duration;

use crossterm::event::{Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers, poll, read};
use crossterm::style::Stylize;
use crossterm::terminal::{Clear, ClearType, EnterAlternateScreen, LeaveAlternateScreen};
use crossterm::{cursor, execute, queue, terminal};

use crate::output::escape::escaped_line;
use crate::tasks::top::order::Order;
use crate::tasks::top::page::{Page, Tone};

/// Waits for a key until the interval has passed. Ctrl-C counts as `q`, and a new size of the terminal as an unknown
/// key.
pub(super) fn next_key(interval: Duration) -> std::io::Result<Option<KeyCode>> {
    if !poll(interval)? {
        return Ok(None);
    }
    Ok(Some(match read()? {
        Event::Key(KeyEvent { code: KeyCode::Char('c'), modifiers: KeyModifiers::CONTROL, .. }) => KeyCode::Char('q'),
        Event::Key(KeyEvent { code, kind: KeyEventKind::Press, .. }) => code,
        _ => KeyCode::Null,
    }))
}

/// The terminal in full-screen mode. Dropping this restores it.
pub(super) struct Screen;

impl Screen {
    pub(super) fn take() -> std::io::Result<Screen> {
        terminal::enable_raw_mode()?;
        let screen = Screen;
        execute!(std::io::stdout(), EnterAlternateScreen, cursor::Hide)?;
        Ok(screen)
    }

    pub(super) fn draw(
        &self,
        page: &Page,
        order: Order,
        is_paused: bool,
        problem: Option<&str>,
        (width, height): (u16, u16),
    ) -> std::io::Result<()> {
        let mut out = std::io::stdout().lock();
        let mut lines = page.lines(usize::from(width));
        let foot = match problem {
            Some(problem) => vec![format!("not updated: {}", escaped_line(problem))],
            None => key_hints(order, is_paused, usize::from(width)),
        };
        lines.truncate(usize::from(height).saturating_sub(foot.len()));
        queue!(out, cursor::MoveTo(0, 0))?;
        for line in &lines {
            let text: String = line.text.chars().take(usize::from(width)).collect();
            match line.tone {
                Tone::Plain => write!(out, "{text}")?,
                Tone::Strong => write!(out, "{}", text.bold())?,
                Tone::Alarm => write!(out, "{}", text.red())?,
            }
            queue!(out, Clear(ClearType::UntilNewLine))?;
            write!(out, "\r\n")?;
        }
        queue!(out, Clear(ClearType::FromCursorDown))?;
        for (row, line) in (height.saturating_sub(foot.len() as u16)..).zip(&foot) {
            queue!(out, cursor::MoveTo(0, row))?;
            write!(out, "{}", line.chars().take(usize::from(width)).collect::<String>().reverse())?;
        }
        out.flush()
    }
}

/// The keys and their effects, in two lines if one is wider than `width`.
fn key_hints(order: Order, is_paused: bool, width: usize) -> Vec<String> {
    let sorted = format!("sorted by {}", order.column().heading.to_lowercase());
    let keys = Order::ALL.map(|column| format!("{} {}", column.key, column.heading.to_lowercase())).join("  ");
    let pause = if is_paused { "PAUSED, p continue" } else { "p pause" };
    let line = format!("{sorted}: {keys}  {pause}  q quit");
    if line.len() <= width { vec![line] } else { vec![format!("{sorted}  {pause}  q quit"), keys] }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // The command ends, so there is no other place to report an error.
        let _ = execute!(std::io::stdout(), cursor::Show, LeaveAlternateScreen);
        let _ = terminal::disable_raw_mode();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_keys_fit_into_80_columns() {
        let hints = key_hints(Order::Delayed, true, 80);
        assert!(hints.iter().all(|line| line.len() <= 80), "{hints:?}");
        assert!(hints.concat().contains("q quit") && hints.concat().contains("n queue"), "{hints:?}");
    }
}
