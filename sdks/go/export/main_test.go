package main

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const module = "git.example.org/platform/codeq"

func TestExportUnderAnotherPath(t *testing.T) {
	folder := filepath.Join(t.TempDir(), "copy")
	if err := export("..", module, folder); err != nil {
		t.Fatal(err)
	}
	runGo(t, folder, "build", "./...")
	if packages := runGo(t, folder, "list", "./..."); packages != module+"\n"+module+"/codeqtest\n" {
		t.Errorf("the copy has the packages\n%s", packages)
	}
	optional := runGo(t, filepath.Join(folder, "codeqotel"), "mod", "edit", "-print")
	if !strings.HasPrefix(optional, "module "+module+"/codeqotel\n") || !strings.Contains(optional, module+" "+tag) {
		t.Errorf("codeqotel does not require the copy:\n%s", optional)
	}
	if _, err := os.Stat(filepath.Join(folder, "LICENSE")); err != nil {
		t.Error(err)
	}
}

func TestExportOverwritesNothing(t *testing.T) {
	if err := export("..", module, t.TempDir()); !errors.Is(err, fs.ErrExist) {
		t.Errorf("the export into an existing folder returned %v", err)
	}
}

func runGo(t *testing.T, folder string, arguments ...string) string {
	t.Helper()
	command := exec.Command("go", arguments...)
	command.Dir = folder
	output, err := command.CombinedOutput()
	if err != nil {
		t.Fatalf("go %v: %v\n%s", arguments, err, output)
	}
	return string(output)
}
