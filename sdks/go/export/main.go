// Command export copies the modules codeq and codeq/codeqotel into a new folder, under a path that `go get` can
// resolve. Run it in the folder of the module codeq:
//
//	go run ./export git.example.org/platform/codeq ../../../codeq-go
package main

import (
	"fmt"
	"go/format"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"codeq"
)

const tag = "v" + codeq.Version

// packages contains the folders of the packages that programs import, parents first.
var packages = []string{".", "codeqtest", "codeqotel"}

// ownImport matches the line that imports the package codeq.
var ownImport = regexp.MustCompile(`(?m)^\t"codeq"$`)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: go run ./export MODULE_PATH NEW_FOLDER")
		os.Exit(2)
	}
	module, folder := os.Args[1], os.Args[2]
	if err := export(".", module, folder); err != nil {
		fmt.Fprintln(os.Stderr, "export:", err)
		os.Exit(1)
	}
	fmt.Printf("Commit %s to %s, with the tags %s and codeqotel/%s.\n", folder, module, tag, tag)
}

// export copies the modules in sources to folder, which must not exist.
func export(sources, module, folder string) error {
	if _, err := os.Stat(filepath.Join(sources, "codeqtest")); err != nil {
		return fmt.Errorf("run this program in the folder of the module codeq: %w", err)
	}
	for _, name := range packages {
		if err := copyPackage(filepath.Join(sources, name), filepath.Join(folder, name), module); err != nil {
			return err
		}
	}
	if err := editModule(folder, "-module", module); err != nil {
		return err
	}
	return editModule(filepath.Join(folder, "codeqotel"), "-module", module+"/codeqotel",
		"-droprequire", "codeq", "-dropreplace", "codeq", "-require", module+"@"+tag, "-replace", module+"=../")
}

// copyPackage copies the files of one package without its tests and its README, whose links lead into the checkout.
func copyPackage(from, to, module string) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	if err := os.Mkdir(to, 0o777); err != nil {
		return err
	}
	for _, entry := range entries {
		name := entry.Name()
		isSource := strings.HasSuffix(name, ".go") && !strings.HasSuffix(name, "_test.go")
		if !isSource && name != "go.mod" && name != "go.sum" && name != "LICENSE" {
			continue
		}
		text, err := os.ReadFile(filepath.Join(from, name))
		if err == nil && isSource {
			// Formatting sorts the imports again.
			text, err = format.Source(ownImport.ReplaceAllLiteral(text, []byte("\t"+strconv.Quote(module))))
		}
		if err == nil {
			err = os.WriteFile(filepath.Join(to, name), text, 0o666)
		}
		if err != nil {
			return fmt.Errorf("cannot copy %s: %w", name, err)
		}
	}
	return nil
}

func editModule(folder string, flags ...string) error {
	command := exec.Command("go", append([]string{"mod", "edit"}, flags...)...)
	command.Dir = folder
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("cannot edit go.mod in %s: %w\n%s", folder, err, output)
	}
	return nil
}
