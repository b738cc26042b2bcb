//! The tests of releases that do not run unchanged, each with its reason.
//!
//! A test that a change breaks belongs here only if it uses private names, expects a wrong result that the changelog
//! lists as fixed, or contradicts a later release. Any other failure is a broken promise. A race in a test or in its
//! servers is repaired here too, and so is a test that the SDK of the release fails on today's version of its language
//! or of a test library.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};

use crate::releases::LATEST;
use Change::{Remove, Replace, Skip};

/// Changes to the tests of a release that have one reason.
struct Exception {
    /// `None` for each release that has the files.
    release: Option<&'static str>,
    /// Whether the reason lies outside today's SDK, so that it also applies to the SDK of the release.
    with_released_sdk: bool,
    reason: &'static str,
    /// Each with the path of a file in the sources of the release.
    changes: &'static [(&'static str, Change)],
}

enum Change {
    /// Removes the file.
    Remove,
    /// Leaves out the tests with these names or titles.
    Skip(&'static [&'static str]),
    /// Replaces the first text with the second one, so that the tests can run.
    Replace(&'static str, &'static str),
}

/// Returns an exception for the tests of `release` with today's SDK.
const fn of(release: &'static str, reason: &'static str, changes: &'static [(&'static str, Change)]) -> Exception {
    Exception { release: Some(release), with_released_sdk: false, reason, changes }
}

const fn quoted_warning(release: &'static str) -> Exception {
    const CHANGE: Change = Replace("for up to 120 s", "until the server has space");
    let reason = "It quotes a warning. A result now waits for space as long as its lease lasts.";
    of(release, reason, &[("sdks/typescript/test/no-space.test.ts", CHANGE)])
}

const fn reused_port(release: &'static str, changes: &'static [(&'static str, Change)]) -> Exception {
    let reason = "A new server opens the data of an earlier one, if it gets the same port.";
    Exception { release: Some(release), with_released_sdk: true, reason, changes }
}

const fn renamed_tracer(release: &'static str) -> Exception {
    const FILE: &str = "sdks/typescript/test/handling.test.ts";
    const CHANGES: &[(&str, Change)] = &[
        (FILE, Replace("{ BasicTracerProvider,", "{ TracerProvider,")),
        (FILE, Replace("@opentelemetry/sdk-trace-base", "@opentelemetry/sdk-trace")),
        (FILE, Replace("new BasicTracerProvider(", "new TracerProvider(")),
        (FILE, Replace("SimpleSpanProcessor(exporter)", "SimpleSpanProcessor({ exporter })")),
    ];
    let reason = "It sets up tracing with a package that OpenTelemetry 3 has replaced.";
    Exception { release: Some(release), with_released_sdk: true, reason, changes: CHANGES }
}

const fn split_command(release: &'static str) -> Exception {
    const CHANGE: Change = Replace(
        "input: process.stdin",
        r#"input: process.stdin.setEncoding("utf8").map((text: string) =>
            text.replaceAll("\u2028", "\\u2028").replaceAll("\u2029", "\\u2029"))"#,
    );
    let reason = "On Node.js 26, the subject splits a command at Unicode's separators of lines and paragraphs.";
    let changes = &[("sdks/typescript/conformance.ts", CHANGE)];
    Exception { release: Some(release), with_released_sdk: true, reason, changes }
}

const OWN_DATA: Change = Replace("data-{port}", "data-{port}-{os.urandom(8).hex()}");

#[rustfmt::skip]
const EXCEPTIONS: &[Exception] = &[
    Exception {
        release: None,
        with_released_sdk: true,
        reason: "They fail when the server gains a field. `cargo xtask surface` notices one that it loses.",
        changes: &[
            ("crates/client/tests/it/shapes.rs", Remove),
            ("sdks/go/shapes_test.go", Remove),
            ("sdks/java/src/test/java/codeq/ShapesTest.java", Remove),
            ("sdks/python/tests/test_shapes.py", Remove),
            ("sdks/typescript/test/shapes.test.ts", Remove),
        ],
    },
    Exception {
        release: None,
        with_released_sdk: true,
        reason: "They compare files of the release with each other, or pack them.",
        changes: &[
            ("sdks/go/readme_test.go", Remove),
            ("sdks/java/src/test/java/example/ReadmeTest.java", Remove),
            ("sdks/typescript/test/package.test.ts", Remove),
        ],
    },
    Exception {
        release: Some("0.6.0"),
        with_released_sdk: true,
        reason: "It purges without a condition. Changelog: a purge of dead letters needs a condition, or `all`.",
        changes: &[("crates/client/tests/it/features.rs", Replace(
            "purge_dead_letters(&Bulk::of(all))",
            r#"purge_dead_letters(&Bulk::of(all.command("print")))"#,
        ))],
    },
    of("0.6.0", "It counts the calls of a token function. Changelog: Python calls it for each request.", &[
        ("sdks/python/tests/test_http.py", Replace(r#"("two", 2)"#, r#"("two", 3)"#)),
    ]),
    of("0.6.0", "They filter by IDs. Changelog: in Go and Rust, the IDs of a filter are the argument of a call.", &[
        ("crates/client/tests/it/failures.rs", Replace(".id(&panic.task.id)", ".ids([&panic.task.id])")),
        ("sdks/go/server_test.go", Replace(
            "{Queues: queues, IDs: []string{}, CreatedBefore: time.Now().Add(time.Hour)}",
            "codeq.Filter{Queues: queues, CreatedBefore: time.Now().Add(time.Hour)}.WithIDs(nil)",
        )),
        ("sdks/go/server_test.go", Replace(", IDs: []string{id}}", "}.WithIDs([]string{id})")),
        ("sdks/go/server_test.go", Replace(", IDs: nil, Labels: map[string]string{}", "")),
    ]),
    split_command("0.5.0"),
    split_command("0.4.0"),
    split_command("0.3.0"),
    reused_port("0.5.0", &[("sdks/conformance/harness/servers.py", OWN_DATA)]),
    reused_port("0.4.0", &[("sdks/conformance/harness.py", OWN_DATA)]),
    reused_port("0.3.0", &[("sdks/conformance/harness.py", OWN_DATA)]),
    Exception {
        release: Some("0.5.0"),
        with_released_sdk: true,
        reason: "It also counts the calls that open its connections. On a slow machine, those time out too.",
        changes: &[("sdks/typescript/test/nodes.test.ts", Replace(
            "await codeq.task(\"a\");\n  assert(unanswered",
            "unanswered = 0;\n  await codeq.task(\"a\");\n  assert(unanswered",
        ))],
    },
    Exception {
        release: Some("0.5.0"),
        with_released_sdk: true,
        reason: "It takes a new connection for a closed one, if it gets the same port.",
        changes: &[
            ("sdks/go/connections_test.go", Replace(
                "Store(request.RemoteAddr",
                "Store(request.Context().Value(http.LocalAddrContextKey)",
            )),
            ("sdks/go/connections_test.go", Replace(
                "Load(request.RemoteAddr",
                "Load(request.Context().Value(http.LocalAddrContextKey)",
            )),
        ],
    },
    Exception {
        release: Some("0.5.0"),
        with_released_sdk: true,
        reason: "With gevent on Python 3.14, the SDK of the release waits for a host name until its request times out.",
        changes: &[("sdks/python/tests/test_celery.py", Replace("codeq://localhost", "codeq://127.0.0.1"))],
    },
    of("0.5.0", "It expects a refusal that has broken programs of 0.4.0. The SDK warns, unless it is `strict`.", &[
        ("sdks/python/tests/test_versions.py", Skip(&["test_a_record_is_not_replaced_by_its_defaults"])),
    ]),
    of("0.5.0", CELERY_STATES, SEPARATE_STATES),
    of("0.4.0", CELERY_STATES, SEPARATE_STATES),
    of("0.5.0", "They expect the body of a chord twice, and a chain that a full server fails.", &[
        ("sdks/python/tests/test_celery_parts.py", Replace(r#"([["a1", "b1"]] * 2, [])"#, r#"([["a1", "b1"]], [])"#)),
        ("sdks/python/tests/test_celery_parts.py", Replace(r#"("chain", "no_space", "FAILURE"),"#, "")),
    ]),
    of("0.5.0", "They use a private name, and take the search for a call for a creation.", &[
        ("sdks/python/tests/test_celery_parts.py", Replace("LONG_AGO, SEARCHES_MAX", "LONG_AGO\nSEARCHES_MAX = 4")),
        ("sdks/python/tests/test_celery_parts.py", Replace(r#"/tasks?"):"#, r#"/tasks?redirect"):"#)),
    ]),
    renamed_tracer("0.5.0"),
    renamed_tracer("0.4.0"),
    quoted_warning("0.5.0"),
    quoted_warning("0.4.0"),
    of("0.4.0", "They expect refusals that have broken programs of 0.3.0. Python refuses only if it is `strict`.", &[
        ("sdks/python/tests/test_values.py", Replace(
            "Codeq()\n    with app.testing() as server, pytest.raises(error,",
            "Codeq(strict=True)\n    with app.testing() as server, pytest.raises(error,",
        )),
        ("sdks/typescript/test/values.test.ts", Replace("// @ts-expect-error The handler would get a string.", "")),
        ("sdks/typescript/test/values.test.ts", Skip(&[
            "an option of another library is refused, and an unknown one causes a warning",
        ])),
    ]),
    of("0.4.0", "They expect a refusal of what 0.5.0 has added: schedules in memory, and Celery's `revoke`.", &[
        ("sdks/go/task_test.go", Skip(&["TestServerInMemoryRefusesSchedulesAndLists"])),
        ("sdks/java/src/test/java/codeq/OutcomeTest.java", Skip(&["refusesSchedulesAndListsInMemory"])),
        ("sdks/python/tests/test_celery_parts.py", Skip(&["test_routes_and_what_reaches_no_queue"])),
    ]),
    of("0.4.0", "They expect sequences without a random part. With those, copies of a process have lost tasks.", &[
        ("sdks/go/session_test.go", Skip(&[
            "TestFloorWaitsForTheOldestCreation",
            "TestUnknownOutcomeStartsANewSession",
            "TestCreateManyMakesKeysRequestByRequest",
        ])),
        ("sdks/java/src/test/java/codeq/SessionTest.java", Skip(&[
            "keepsTheFloorAtTheOldestCreation",
            "numbersTheTasksWithoutKey",
            "startsANewSessionAfterAnUnknownOutcome",
            "makesKeysRequestByRequestWithoutTimeForRetries",
        ])),
        ("sdks/python/tests/test_sessions.py", Skip(&[
            "test_definite_answers_raise_the_floor",
            "test_a_repeat_sends_the_same_key",
            "test_an_unknown_outcome_ends_the_session",
            "test_an_open_creation_holds_the_floor_and_its_cancellation_ends_the_session",
            "test_many_tasks_get_their_keys_request_by_request",
            "test_an_item_stays_unknown_after_a_later_definite_error",
            "test_threads_share_a_session",
            "test_a_forked_process_has_its_own_session",
        ])),
        ("sdks/typescript/test/session.test.ts", Skip(&[
            "the floor is the lowest sequence that is not settled",
            "a definite answer settles a key, and an unknown outcome starts a new session",
            "createMany makes its keys request by request, and repeats a task with its key",
            "createMany sends no more tasks after a request has failed",
        ])),
    ]),
    of("0.4.0", "Their fake servers take a probe for a call. Since 0.5.0, a client with several endpoints probes.", &[
        ("crates/client/tests/it/calls.rs", Skip(&[
            "a_server_that_answers_is_quoted",
            "the_first_answer_counts_whatever_it_says",
        ])),
        ("sdks/go/failover_test.go", Skip(&["TestAttemptsBeforeTheFirstPause", "TestCutStreamContinuesAtOnce"])),
        ("sdks/java/src/test/java/codeq/FailoverTest.java", Skip(&["triesEachServerAndOneMoreBeforeAPause"])),
        ("sdks/python/tests/test_calls.py", Skip(&[
            "test_each_server_and_one_more_attempt_are_tried_before_a_pause",
            "test_a_full_cluster_is_asked_again_after_the_time_it_named",
        ])),
        ("sdks/python/tests/test_failover.py", Skip(&["test_cut_claims_continue_at_the_next_server"])),
        ("sdks/typescript/test/client.test.ts", Skip(&[
            "the client sends the current token and understands only codeq servers",
        ])),
        ("sdks/typescript/test/failover.test.ts", Skip(&[
            "${expected.length} attempts at ${count} servers precede the first pause after ${problem.code}",
            "a worker repeats claims, extensions and results with an unknown outcome at once",
        ])),
    ]),
    of("0.4.0", "It expects an idle worker to hang up. Since 0.5.0 it waits, because a proxy can keep the claim.", &[
        ("sdks/python/tests/test_stops.py", Skip(&["test_an_idle_worker_hangs_up_on_its_long_claim"])),
    ]),
    of("0.4.0", "They use the private names of Celery's results as tasks. Since 0.5.0, results are not tasks.", &[
        ("sdks/python/tests/test_celery_parts.py", Replace(
            "from codeq.celery.entries import EMPTY_LIFETIME, KEY_MAX, Entries",
            "KEY_MAX = 128",
        )),
        ("sdks/python/tests/test_celery_parts.py", Skip(&[
            "test_on_interval_pauses_in_proportion_to_its_duration",
            "test_values_expire",
            "test_a_task_counts_once_in_each_round_of_its_chord",
            "test_a_chord_outlasts_short_results",
            "test_a_chord_fails_once_when_its_header_is_too_slow",
            "test_an_ended_chord_keeps_one_value",
            "test_an_ended_chord_ignores_repeated_tasks_and_can_be_applied_again",
            "test_a_chord_is_applied_again_before_it_is_closed",
            "test_a_repeated_task_does_not_fail_a_chord_whose_records_were_just_deleted",
            "test_a_stalled_task_of_the_next_round_does_not_take_the_place_of_a_deleted_record",
            "test_a_task_that_cannot_read_its_chord_does_not_reopen_deleted_records",
            "test_a_chord_with_a_short_lifetime_lets_its_records_expire",
            "test_a_chord_ends_if_its_worker_dies_before_closing_it",
            "test_a_failed_cleanup_fails_neither_the_task_nor_the_chord",
        ])),
    ]),
    of("0.4.0", "They use the private names of the HTTP clients that 0.5.0 has replaced with libraries.", &[
        ("sdks/go/direct_test.go", Remove),
        ("sdks/java/src/test/java/codeq/DirectTransportTest.java", Remove),
        ("sdks/typescript/test/http.test.ts", Replace(
            r#"import { ResponseReader } from "../src/http/response.js";"#,
            "declare const ResponseReader: any;",
        )),
        ("sdks/typescript/test/http.test.ts", Skip(&[
            "a response is read from pieces of any size",
            "a response that is invalid, too large or cut off is no answer",
        ])),
    ]),
    of("0.4.0", "They call a private constructor, whose parameter has another type now.", &[
        ("sdks/java/src/test/java/codeq/FailoverTest.java", Replace(
            r#"List.of(letters.split(""))"#,
            r#"new Cluster(List.of(letters.split("")))"#,
        )),
        ("sdks/java/src/test/java/codeq/FaultTest.java", MEMORY_CLUSTER),
        ("sdks/java/src/test/java/codeq/RefusalTest.java", MEMORY_CLUSTER),
    ]),
    of("0.4.0", "It hides the optional libraries by name, and Spring Boot 3 has added one.", &[
        ("sdks/spring-boot/src/test/java/codeq/spring/HandlerTest.java", Replace(
            r#""org.springframework.boot.health","#,
            r#""org.springframework.boot.health", "org.springframework.boot.actuate","#,
        )),
    ]),
    of("0.4.0", "It takes any operation for an extension. Since 0.5.0, advancing the clock is one too.", &[
        ("crates/client/tests/it/worker.rs", Replace(
            "// The next operation is an extension,",
            "let before = before.max(operations(&client).await); //",
        )),
    ]),
    of("0.4.0", "They start `codeq dev`, which cannot have the defaults of 0.4.0 because it reads no variables.", &[
        ("sdks/typescript/test/server.ts", Replace("isDev = settings.length === 0", "isDev: boolean = false")),
    ]),
    of("0.4.0", "They have races: with the workers of other tests, and with the start of a handler.", &[
        ("sdks/go/server_test.go", Replace(
            "TestDeadLettersAndLists(t *testing.T) {\n\tclient, queue := realServer(t)",
            "TestDeadLettersAndLists(t *testing.T) {\n\tclient, queue := realServerAlone(t)",
        )),
        ("sdks/typescript/test/worker.test.ts", Replace(
            "state !== \"LEASED\") await sleep(10);\n  return { worker",
            "progress !== 1) await sleep(10);\n  return { worker",
        )),
        ("sdks/typescript/test/worker.test.ts", Replace(
            "{ signal }) => { await sleep(ms,",
            "{ signal, progress }) => { void progress(1); await sleep(ms,",
        )),
    ]),
];

const CELERY_STATES: &str =
    "They expect a failed task for a Celery retry, and that the caller of a lost task still waits.";
const SEPARATE_STATES: &[(&str, Change)] = &[
    ("sdks/python/tests/test_celery.py", Skip(&["test_a_retry_is_a_new_task"])),
    (
        "sdks/python/tests/test_celery.py",
        Replace(
            r#"assert early.get(LONGEST) == "hold""#,
            r#"assert site.ended(early) and early.get(LONGEST) == "hold""#,
        ),
    ),
];

const MEMORY_CLUSTER: Change =
    Replace(r#"List.of("memory"), Credentials"#, r#"new Cluster(List.of("memory")), Credentials"#);

/// Applies the exceptions of the release `version` to its sources in `folder`.
///
/// # Errors
/// Fails if the sources lack a file, test or text that an exception names.
pub(super) fn apply(version: &str, folder: &Path, is_for_released_sdk: bool) -> Result<()> {
    let applies = |each: &&Exception| {
        each.release.is_none_or(|release| release == version) && (each.with_released_sdk || !is_for_released_sdk)
    };
    for Exception { release, reason, changes, .. } in EXCEPTIONS.iter().filter(applies) {
        let may_lack_files = release.is_none() && version != LATEST.version;
        for (file, change) in changes.iter().filter(|(file, _)| !may_lack_files || folder.join(file).exists()) {
            let changed = change.apply(&folder.join(file));
            changed.with_context(|| format!("cannot apply the exception \"{reason}\" to {file} of {version}"))?;
        }
    }
    Ok(())
}

impl Change {
    fn apply(&self, file: &Path) -> Result<()> {
        match self {
            Remove => Ok(std::fs::remove_file(file)?),
            Skip(names) => names.iter().try_for_each(|name| skip(file, name)),
            Replace(old, new) => replace(file, old, new),
        }
    }
}

/// Changes the definition of the test `name` so that its runner leaves it out.
fn skip(file: &Path, name: &str) -> Result<()> {
    let (old, new) = match file.extension().and_then(|extension| extension.to_str()) {
        Some("go") => ("func ", "func skipped"),
        Some("java") => ("void ", "@org.junit.jupiter.api.Disabled void "),
        Some("py") => ("def ", "def skipped_"),
        Some("rs") => ("async fn ", "#[ignore] async fn "),
        Some("ts") if name.contains("${") => ("test(`", "test.skip(`"),
        Some("ts") => ("test(\"", "test.skip(\""),
        _ => bail!("the language of the file is unknown"),
    };
    replace(file, &format!("{old}{name}"), &format!("{new}{name}"))
}

fn replace(file: &Path, old: &str, new: &str) -> Result<()> {
    let text = std::fs::read_to_string(file)?;
    let count = text.matches(old).count();
    ensure!(count == 1, "the file contains `{old}` {count} times instead of once");
    Ok(std::fs::write(file, text.replace(old, new))?)
}
