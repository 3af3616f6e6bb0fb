package ringforttest

import (
	"os/exec"
	"syscall"
)

// endWithParent stops the server also if the test process dies without its cleanup, as it does at the timeout of `go test`.
func endWithParent(command *exec.Cmd) {
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
}
