# Shortcuts for the commands in CONTRIBUTING.md. `make help` lists them.
.DEFAULT_GOAL := help
.PHONY: help install run build test test-unit test-e2e test-rules lint audit fmt clean

help: ## List the targets
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | awk -F ':.*## ' '{ printf "%-10s %s\n", $$1, $$2 }'

install: ## Download the dependencies
	cargo fetch --locked

run: build ## Build and start a server on http://127.0.0.1:8080, with its data in ./data
	@exec bin/codeq serve

build: ## Build bin/codeq
	cargo build --release --locked -p codeq
	@mkdir -p bin
	@cp "$${CARGO_TARGET_DIR:-target}/release/codeq" bin/codeq

test: ## Run the tests of all crates, which need no other software
	cargo test --workspace --locked

test-unit: ## Run the tests that use no network
	cargo test --locked -p base -p queue -p consensus -p replica -p storage -p sim -p api --lib --bins --tests

test-e2e: ## Test a fail-over with three containers (installs Docker on Debian)
	cargo xtask documents docs/coming-from/codeq.md

test-rules: build ## Test the alert rules with Prometheus 3 (requires Go)
	cd deploy/monitoring/test && CODEQ="$(CURDIR)/bin/codeq" go test -count=1 .

lint: ## Check the format, the lints, the repository rules and the dependencies
	cargo xtask ci fmt tidy manifests clippy

audit: ## Check the dependencies against the RustSec advisories, and the review dates in deny.toml
	cargo xtask explore audit

fmt: ## Format the sources
	cargo fmt --all

clean: ## Delete the build output and ./data
	cargo clean
	rm -rf bin dist data
