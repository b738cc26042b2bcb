//! Cron expressions as people write them.
//!
//! A schedule stores the standard form, which every release reads. An expression that has this form stays as it is.

use api::{ApiResult, Problem};
use base::Millis;
use croner::Cron;
use croner::errors::CronError;
use croner::parser::{CronParser, FixedTimeRule, Seconds, Year};

use crate::schedules::problem::invalid;
use crate::warnings::Warnings;

/// Maximum length of a cron expression in bytes.
const BYTES_MAX: usize = 200;

/// A field of an expression.
struct Field {
    name: &'static str,
    least: u32,
    most: u32,
    /// The full names of its values. The standard form has their first three letters.
    names: &'static [&'static str],
}

const MONTHS: [&str; 12] = [
    "JANUARY",
    "FEBRUARY",
    "MARCH",
    "APRIL",
    "MAY",
    "JUNE",
    "JULY",
    "AUGUST",
    "SEPTEMBER",
    "OCTOBER",
    "NOVEMBER",
    "DECEMBER",
];

const DAYS: [&str; 7] = ["SUNDAY", "MONDAY", "TUESDAY", "WEDNESDAY", "THURSDAY", "FRIDAY", "SATURDAY"];

/// The first field is optional.
const FIELDS: [Field; 6] = [
    Field { name: "second", least: 0, most: 59, names: &[] },
    Field { name: "minute", least: 0, most: 59, names: &[] },
    Field { name: "hour", least: 0, most: 23, names: &[] },
    Field { name: "day of the month", least: 1, most: 31, names: &[] },
    Field { name: "month", least: 1, most: 12, names: &MONTHS },
    Field { name: "day of the week", least: 0, most: 7, names: &DAYS },
];

/// What the field `cron` of a request states.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Stated<'a> {
    /// The expression in the standard form. `None` with `@every`.
    pub(super) cron: Option<String>,
    pub(super) interval: Option<Millis>,
    /// The zone after `CRON_TZ=` or `TZ=`.
    pub(super) time_zone: Option<&'a str>,
}

/// Reads the field `cron` of a request. [`parse`] checks the expression.
pub(super) fn read<'a>(text: &'a str, warnings: &Warnings) -> ApiResult<Stated<'a>> {
    check_length(text)?;
    let text = text.trim();
    let zoned = text.strip_prefix("CRON_TZ=").or_else(|| text.strip_prefix("TZ="));
    let (time_zone, text) = match zoned.map(|rest| rest.split_once(char::is_whitespace).unwrap_or((rest, ""))) {
        Some((zone, rest)) => (Some(zone), rest.trim_start()),
        None => (None, text),
    };
    if let Some(length) = text.strip_prefix("@every") {
        let interval = Millis::parse(length.trim()).filter(|interval| *interval >= Millis(1_000));
        let interval = interval
            .ok_or_else(|| refusal(text, "@every needs whole numbers with units, such as 1h30m, and at least 1s"))?;
        return Ok(Stated { cron: None, interval: Some(interval), time_zone });
    }
    let parts: Vec<&str> = text.split_whitespace().collect();
    if let [.., "?", _, weekday] = parts[..]
        && weekday.starts_with(|first: char| first.is_ascii_digit())
    {
        warnings.add("cron", "1 is Monday here, but Sunday in Quartz; write the days of the week as names");
    }
    let fields = fields_of(&parts).unwrap_or_default();
    let mut translated = Vec::new();
    for (place, (field, part)) in fields.iter().zip(&parts).enumerate() {
        if part
            .split(',')
            .filter_map(|item| item.split_once('/')?.1.parse().ok())
            .any(|step: u32| step > field.most + 1)
        {
            warnings
                .add("cron", format!("the step in {part:?} exceeds the {}, so only its first value runs", field.name));
        }
        // An error must quote what the request contains.
        let form = Some(field.standard_form(part)).filter(|form| is_valid(form, place, fields.len()));
        translated.push(form.unwrap_or_else(|| (*part).to_owned()));
    }
    let cron = if fields.is_empty() || standard(text).is_ok() { text.to_owned() } else { translated.join(" ") };
    Ok(Stated { cron: Some(cron), interval: None, time_zone })
}

/// Parses an expression in the standard form. The problem names the field and the cause.
pub(super) fn parse(text: &str) -> ApiResult<Cron> {
    standard(text).map_err(|error| refusal(text, &cause(text, &error)))
}

fn check_length(text: &str) -> ApiResult<()> {
    if text.trim().len() > BYTES_MAX {
        return Err(invalid("cron", format!("a cron expression has at most {BYTES_MAX} bytes")));
    }
    Ok(())
}

fn standard(text: &str) -> Result<Cron, CronError> {
    let parser = CronParser::builder().seconds(Seconds::Optional).year(Year::Disallowed);
    parser.fixed_time_rule(FixedTimeRule::NoWildcard).build().parse(text)
}

/// Returns whether `part` is valid at this place of an expression with `count` fields.
fn is_valid(part: &str, place: usize, count: usize) -> bool {
    let mut alone = vec!["*"; count];
    alone[place] = part;
    standard(&alone.join(" ")).is_ok()
}

fn refusal(text: &str, cause: &str) -> Box<Problem> {
    invalid("cron", format!("invalid cron expression {text:?}: {cause}"))
}

fn fields_of(parts: &[&str]) -> Option<&'static [Field]> {
    (5..=6).contains(&parts.len()).then(|| &FIELDS[FIELDS.len() - parts.len()..])
}

fn cause(text: &str, error: &CronError) -> String {
    if text.starts_with('@') {
        return "the names are @hourly, @daily, @weekly, @monthly, @yearly, and @every with a time".into();
    }
    let parts: Vec<&str> = text.split_whitespace().collect();
    let Some(fields) = fields_of(&parts) else {
        let advice =
            if parts.len() == 7 { "for years, set startAt and endAt" } else { "an example is \"30 2 * * 1-5\"" };
        return format!("it needs 5 fields, or 6 with seconds, and has {}; {advice}", parts.len());
    };
    let wrong = (0..parts.len()).find(|place| !is_valid(parts[*place], *place, parts.len()));
    let Some(place) = wrong else { return error.to_string() };
    let (field, part) = (&fields[place], parts[place]);
    let Field { name, least, most, names } = field;
    let names = names.get(1).map_or_else(String::new, |name| format!(" or names such as {}", &name[..3]));
    let rule = part.split(',').find_map(|item| field.broken_rule(item));
    let rule = rule.unwrap_or_else(|| format!("use values from {least} to {most}{names}, ranges, lists and steps"));
    let shift = if fields.len() == FIELDS.len() { "six fields begin with the second, so " } else { "" };
    format!("{shift}the {name} is {part:?}; {rule}")
}

impl Field {
    /// Shortens names, and gives a step such as `0/15` its range.
    fn standard_form(&self, part: &str) -> String {
        let part = self.names.iter().fold(part.to_uppercase(), |part, name| part.replace(name, &name[..3]));
        // Sunday is 7 too, but a step from another day does not reach it.
        let last = if self.names == DAYS { self.most - 1 } else { self.most };
        let item = |item: &str| match item.split_once('/') {
            Some(("", step)) => format!("*/{step}"),
            Some((first, step)) if !first.contains(['*', '-']) => format!("{first}-{last}/{step}"),
            _ => item.to_owned(),
        };
        part.split(',').map(item).collect::<Vec<_>>().join(",")
    }

    /// Returns the rule that an item of a list breaks with its step or the order of its range.
    fn broken_rule(&self, item: &str) -> Option<String> {
        let (range, step) = item.split_once('/').unwrap_or((item, ""));
        if step.parse() == Ok(0) {
            return Some("a step is at least 1".into());
        }
        let (first, last) = range.split_once('-')?;
        let (least, most) = (self.least, self.most);
        let is_backwards = self.value(first)? > self.value(last)?;
        is_backwards.then(|| format!("a range cannot run backwards, so write \"{first}-{most},{least}-{last}\""))
    }

    fn value(&self, text: &str) -> Option<u32> {
        let named = (self.least..)
            .zip(self.names)
            .find(|(_, name)| name[..3].eq_ignore_ascii_case(text) || name.eq_ignore_ascii_case(text));
        let value = named.map(|(value, _)| value).or_else(|| text.parse().ok());
        value.filter(|value| (self.least..=self.most).contains(value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(text: &str) -> ApiResult<Stated<'_>> {
        let stated = read(text, &Warnings::default())?;
        stated.cron.as_deref().map(parse).transpose()?;
        Ok(stated)
    }

    /// Goal: other dialects get the standard form, and that form keeps its text.
    #[test]
    fn dialects_are_read() {
        for (text, expected) in [
            ("0/15 * * * *", "0-59/15 * * * *"),
            ("0 0/5 * * * ?", "0 0-59/5 * * * ?"),
            ("5,10/20 /6 1/10 * *", "5,10-59/20 */6 1-31/10 * *"),
            ("0 9 * * Monday-friday", "0 9 * * MON-FRI"),
            ("0 9 1 january,June/3 *", "0 9 1 JAN,JUN-12/3 *"),
            ("0 9 * * 1/2", "0 9 * * 1-6/2"),
            ("0  9 * * mon#1", "0  9 * * mon#1"),
            ("@daily", "@daily"),
        ] {
            assert_eq!(checked(text).expect(text).cron.as_deref(), Some(expected));
        }
        let zoned = Stated { cron: Some("0 9 * * *".into()), interval: None, time_zone: Some("Europe/Berlin") };
        assert_eq!(checked("CRON_TZ=Europe/Berlin  0 9 * * *").expect("it is valid"), zoned);
        let every = Stated { interval: Some(Millis(5_400_000)), ..Stated::default() };
        assert_eq!(checked("@every 1h30m").expect("it is valid"), every);
    }

    #[test]
    fn a_refusal_names_the_field_and_the_cause() {
        for (text, expected) in [
            ("0 24 * * *", "the hour is \"24\"; use values from 0 to 23,"),
            ("60 0 0 * * *", "the second is \"60\""),
            ("0 9 * * mon, tue", "six fields begin with the second, so the month is \"mon,\""),
            ("0/15 9 * * Friday-Monday", "write \"Friday-7,0-Monday\""),
            ("0 22-6 * * *", "write \"22-23,0-6\""),
            ("0 0 * NOV-FEB *", "write \"NOV-12,1-FEB\""),
            ("*/0 * * * *", "the minute is \"*/0\"; a step is at least 1"),
            ("0 9 * * Mondäy", "the day of the week is \"Mondäy\"; use values from 0 to 7 or names such as MON"),
            ("0 0 12 * * ? 2030", "and has 7; for years"),
            ("CRON_TZ=UTC", "and has 0"),
            ("@reboot", "the names are"),
            ("@every day", "at least 1s"),
            (&"1,".repeat(200), "at most 200 bytes"),
        ] {
            let problem = checked(text).expect_err(text);
            assert!(problem.detail.contains(expected), "{text}: {}", problem.detail);
        }
    }

    #[test]
    fn likely_mistakes_get_a_warning() {
        for (text, is_warned) in [("*/90 * * * *", true), ("0 15 10 ? * 6L", true), ("*/60 9 * * 1", false)] {
            let warnings = Warnings::default();
            read(text, &warnings).expect(text);
            assert_eq!(format!("{warnings:?}").contains("cron"), is_warned, "{text}");
        }
    }
}
