#!/bin/sh
# Sets the policies of the shop's queues. It needs the token of an administrator.
set -e
codeq queue policy set mail --max-attempts 20 --backoff exponential --backoff-base 1s --backoff-max 1h
codeq queue policy set statement --max-in-flight-per-key 1
