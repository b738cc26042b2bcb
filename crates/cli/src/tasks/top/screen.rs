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
        lines.truncate(usize::from(height).saturating_sub(1));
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
        queue!(out, Clear(ClearType::FromCursorDown), cursor::MoveTo(0, height.saturating_sub(1)))?;
        let sorted = order.column().heading;
        let keys: Vec<String> =
            Order::ALL.iter().map(|column| format!("{} {}", column.key, column.heading.to_lowercase())).collect();
        let pause = if is_paused { "PAUSED, p continue" } else { "p pause" };
        let foot = match problem {
            Some(problem) => format!("not updated: {}", escaped_line(problem)),
            None => format!("sorted by {}: {}  {pause}  q quit", sorted.to_lowercase(), keys.join("  ")),
        };
        let foot: String = foot.chars().take(usize::from(width)).collect();
        write!(out, "{}", foot.reverse())?;
        queue!(out, Clear(ClearType::UntilNewLine))?;
        out.flush()
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // The command ends, so there is no other place to report an error.
        let _ = execute!(std::io::stdout(), cursor::Show, LeaveAlternateScreen);
        let _ = terminal::disable_raw_mode();
    }
}
