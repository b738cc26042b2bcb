module codeq/examples/sentry

go 1.25.0

require (
	codeq v0.0.0
	github.com/getsentry/sentry-go v0.50.0
)

require (
	golang.org/x/sys v0.47.0 // indirect
	golang.org/x/text v0.41.0 // indirect
)

replace codeq => ../../
