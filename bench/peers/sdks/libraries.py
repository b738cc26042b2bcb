"""The compared libraries, and the commands that build their programs.

Each program has two modes. `create` reads numbers from the standard input; for each, it creates that many tasks one
after the other and prints a line. `work` runs a worker with an empty handler until it is killed.
"""

from dataclasses import dataclass


@dataclass(frozen=True, kw_only=True)
class Library:
    """A library and its program."""

    name: str
    language: str
    command: str
    """Runs the program in the folder of its language."""
    warm_up: int
    """Number of tasks before the measurement of the worker begins."""
    backlog: int
    """Number of measured tasks: the work of a few seconds."""
    redis_counts: tuple[str, ...] = ()
    """Commands of Redis whose sum is the number of unfinished tasks. Empty for codeq."""
    rivals: tuple[str, ...] = ()
    """Names of the libraries with which the table compares this one."""
    whole_mode: str = ""
    """A mode that creates tasks and waits for their results. With it, the measurement includes all of that."""


BULLMQ_COUNTS = ("LLEN bull:bench:wait", "LLEN bull:bench:active")
CELERY_COUNTS = ("LLEN celery", "HLEN unacked")

LIBRARIES = [
    Library(
        name="codeq Python",
        language="python",
        command="venv/bin/python with_codeq.py",
        warm_up=500,
        backlog=10_000,
        rivals=("Dramatiq", "Celery"),
    ),
    Library(
        name="Dramatiq",
        language="python",
        command="venv/bin/python with_dramatiq.py",
        warm_up=500,
        backlog=5_000,
        redis_counts=("HLEN dramatiq:default.msgs",),
    ),
    Library(
        name="Celery",
        language="python",
        command="venv/bin/python with_celery.py",
        # A busy machine can slow Celery to 4 tasks a second, and the warm-up must still end in time.
        warm_up=200,
        backlog=2_000,
        redis_counts=CELERY_COUNTS,
    ),
    *(
        Library(
            name=f"Celery on {broker}{title}",
            language="celery",
            command=f"venv/bin/python with_celery.py {argument}",
            # The measurement of the producer creates the whole backlog, in Celery's format.
            warm_up=200,
            backlog=5_000 if mode == "chord" else 1_800,
            redis_counts=CELERY_COUNTS if broker == "Redis" else (),
            rivals=() if broker == "Redis" else (f"Celery on Redis{title}",),
            whole_mode=mode,
        )
        for title, argument, mode in (
            ("", "", ""),
            (", results", "results", ""),
            (", calls", "results", "calls"),
            (", chord", "results", "chord"),
        )
        for broker in ("codeq", "Redis")
    ),
    Library(
        name="codeq TypeScript",
        language="typescript",
        command="node with-codeq.js",
        warm_up=4_000,
        backlog=20_000,
        rivals=("BullMQ", "BullMQ, concurrency 10"),
    ),
    Library(
        name="BullMQ",
        language="typescript",
        command="node with-bullmq.js",
        warm_up=4_000,
        backlog=5_000,
        redis_counts=BULLMQ_COUNTS,
    ),
    # BullMQ runs one handler at a time by default, and the SDK of codeq ten.
    Library(
        name="BullMQ, concurrency 10",
        language="typescript",
        command="node with-bullmq.js 10",
        warm_up=4_000,
        backlog=10_000,
        redis_counts=BULLMQ_COUNTS,
    ),
    Library(name="codeq Go", language="go", command="./codeq", warm_up=500, backlog=20_000, rivals=("asynq",)),
    Library(
        name="asynq",
        language="go",
        command="./asynq",
        warm_up=500,
        backlog=5_000,
        redis_counts=("LLEN asynq:{default}:pending", "LLEN asynq:{default}:active"),
    ),
    Library(
        name="codeq Java",
        language="java",
        command="java -cp codeq.jar:classes WithCodeq",
        warm_up=60_000,
        backlog=20_000,
        rivals=("codeq Go",),
    ),
]

# Each runs in the folder of its language. $PROGRAMS is the folder with the sources of the programs.
BUILDS = {
    "python": """
        test -d venv || python3 -m venv venv
        venv/bin/pip install --quiet --disable-pip-version-check --requirement "$PROGRAMS/requirements.txt"
        cp "$PROGRAMS"/*.py .
    """,
    "celery": """
        programs=$CHECKOUT/bench/peers/sdks/python
        test -d venv || python3 -m venv venv
        venv/bin/pip install --quiet --disable-pip-version-check --requirement "$programs/requirements.txt" "$CHECKOUT/sdks/python"
        cp "$programs"/with_celery.py .
    """,
    "typescript": """
        cp "$PROGRAMS"/*.js* .
        cmp -s package-lock.json installed.json || npm ci --no-audit --no-fund
        cp package-lock.json installed.json
        rm -rf node_modules/codeq
        mkdir node_modules/codeq
        cp -r "$CHECKOUT"/sdks/typescript/{src,package.json,tsconfig.json} node_modules/codeq
        npx tsc --project node_modules/codeq --noCheck --declaration false
    """,
    "go": 'go -C "$PROGRAMS" build -o "$PWD/" ./...',
    "java": """
        rm -rf classes
        mvn --quiet --file "$CHECKOUT/sdks/java" -Dmaven.test.skip package
        cp "$CHECKOUT"/sdks/java/target/codeq-*.jar codeq.jar
        javac -cp codeq.jar -d classes "$PROGRAMS"/*.java
    """,
}
