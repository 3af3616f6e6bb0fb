//go:build !linux

package ringforttest

import "os/exec"

// endWithParent does nothing, because only Linux signals the death of a parent.
func endWithParent(*exec.Cmd) {}
