package codeq_test

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestExportUnderAnotherPath(t *testing.T) {
	t.Parallel()
	const module = "git.example.org/platform/codeq"
	folder := filepath.Join(t.TempDir(), "copy")
	run := func(folder, program string, arguments ...string) string {
		command := exec.Command(program, arguments...)
		command.Dir = folder
		output, err := command.CombinedOutput()
		if err != nil {
			t.Fatalf("%s %v: %v\n%s", program, arguments, err, output)
		}
		return strings.TrimSpace(string(output))
	}
	run(".", "sh", "export.sh", module, folder)
	run(folder, "go", "build", "./...")
	expect(t, "packages", run(folder, "go", "list", "./..."), module+"\n"+module+"/codeqtest")
	required := run(filepath.Join(folder, "codeqotel"), "go", "mod", "edit", "-print")
	expect(t, required, strings.HasPrefix(required, "module "+module+"/codeqotel\n") && strings.Contains(required, module+" v"), true)
}
