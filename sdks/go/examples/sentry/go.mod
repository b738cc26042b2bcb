module codeq/examples/sentry

go 1.27

require (
	codeq v0.0.0
	github.com/getsentry/sentry-go v0.50.1
)

require (
	golang.org/x/sys v0.51.0 // indirect
	golang.org/x/text v0.45.0 // indirect
)

replace codeq => ../../
