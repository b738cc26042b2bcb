"""A small shop with background work. README.md explains how to run it."""
