package ringforttest

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The conformance suite starts real servers. These tests need none.

func TestAMissingExecutableIsExplained(t *testing.T) {
	t.Setenv("RINGFORT_BINARY", filepath.Join(t.TempDir(), "absent"))
	if _, err := Start(context.Background(), Options{}); err == nil || !strings.Contains(err.Error(), "RINGFORT_BINARY") {
		t.Errorf("the error is %v", err)
	}
}

func TestAFailedStartShowsTheLogAndPassesNoSettingOfARealCluster(t *testing.T) {
	t.Setenv("RINGFORT_USER", "ada")
	binary := filepath.Join(t.TempDir(), "ringfort")
	if err := os.WriteFile(binary, []byte("#!/bin/sh\necho \"refused [$RINGFORT_USER]\" >&2\nexit 2\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := Start(context.Background(), Options{Binary: binary}); err == nil || !strings.Contains(err.Error(), "refused []") {
		t.Errorf("the error is %v", err)
	}
}
