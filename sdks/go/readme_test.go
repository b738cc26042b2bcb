package codeq_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"codeq"
)

// TestReadme checks that each Go snippet of the README is part of a file that is compiled. `cargo xtask sdks` runs the whole program.
func TestReadme(t *testing.T) {
	var compiled string
	for _, pattern := range []string{"*_test.go", "codeqotel/*_test.go", "examples/*/*.go"} {
		files, err := filepath.Glob(pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			compiled += withoutIndent(t, file)
		}
	}
	blocks := strings.Split(withoutIndent(t, "README.md"), "\n```go\n")[1:]
	if len(blocks) == 0 {
		t.Fatal("the README has no Go snippet")
	}
	for _, block := range blocks {
		snippet, _, _ := strings.Cut(block, "\n```")
		if !strings.HasPrefix(snippet, "package main") && !strings.Contains(compiled, "\n"+snippet+"\n") {
			t.Errorf("this snippet is in no example:\n%s", snippet)
		}
	}
}

func withoutIndent(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(string(text), "\n")
	for number, line := range lines {
		lines[number] = strings.TrimLeft(line, "\t")
	}
	return strings.Join(lines, "\n")
}

// TestVersion checks that the SDKs, which are released together, have the same version.
func TestVersion(t *testing.T) {
	if !strings.Contains(withoutIndent(t, "../java/pom.xml"), "<version>"+codeq.Version+"</version>") {
		t.Errorf("the version %s is not that of the release", codeq.Version)
	}
}
