package main

import (
	"context"
	"os"
	"testing"
	"testing/fstest"

	"codeq/codeqtest"
)

func TestCountsTheFilesOfAllFolders(t *testing.T) {
	root := t.TempDir()
	if err := os.CopyFS(root, fstest.MapFS{"a": {}, "b/c": {}, "b/d/e": {}, "b/d/f": {}, "g/h": {}}); err != nil {
		t.Fatal(err)
	}
	if files, err := count(context.Background(), codeqtest.NewServer().Client(), root); files != 5 || err != nil {
		t.Errorf("expected 5 files, found %d and the error %v", files, err)
	}
}
