// Package ringforttest starts Ringfort servers for the tests of a program.
//
//	func TestCheckout(t *testing.T) {
//		client := ringforttest.NewClient(t) // The store is empty, and is removed after the test.
//	}
//
// A server is a process of `ringfort dev` on free ports of the loopback address. Its executable is the one in RINGFORT_BINARY, or else
// ringfort on the PATH.
package ringforttest

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"ringfort.example/ringfort"
)

const (
	startTimeout = time.Minute
	stopTimeout  = 20 * time.Second
	// startAttempts allows for another program that takes a port between its choice and the start.
	startAttempts = 3
)

// Options are the options of [Start].
type Options struct {
	// Binary is the path of the executable. It takes precedence over RINGFORT_BINARY.
	Binary string
	// Settings are settings of the server, such as "limits.max_value_bytes=1MiB".
	Settings []string
	_        struct{}
}

// Server is a running server with its own empty store.
type Server struct {
	// URL is the argument for [ringfort.New].
	URL string

	stop context.CancelFunc
	done chan struct{} // closed when the process has ended, and its data is removed
	err  error
}

// NewServer starts a server that ends with the test. It fails the test if the server does not start.
func NewServer(t testing.TB, options Options) *Server {
	t.Helper()
	server, err := Start(context.Background(), options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := server.Close(); err != nil {
			t.Error(err)
		}
	})
	return server
}

// NewClient returns a client of a new server. Both end with the test. Each call has its own server, so tests can run in parallel.
func NewClient(t testing.TB, options ...ringfort.ClientOption) *ringfort.Client {
	t.Helper()
	client, err := ringfort.New(NewServer(t, Options{}).URL+"?timeout=30s", options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

// Start starts a server outside a test, for example in TestMain, and waits until it is ready. The context limits only that wait.
func Start(ctx context.Context, options Options) (server *Server, err error) {
	binary, err := exec.LookPath(cmp.Or(options.Binary, os.Getenv("RINGFORT_BINARY"), "ringfort"))
	if err != nil {
		return nil, fmt.Errorf("ringforttest: put ringfort on the PATH, or set RINGFORT_BINARY to its path: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for range startAttempts {
		if server, err = start(ctx, binary, options.Settings); err == nil {
			return server, nil
		} else if ctx.Err() != nil {
			break
		}
	}
	return nil, fmt.Errorf("ringforttest: the server has not started: %w", err)
}

// Close stops the server, and removes its data. It fails if the server has ended by itself, or not cleanly.
func (s *Server) Close() error {
	s.stop()
	<-s.done
	return s.err
}

func start(ctx context.Context, binary string, settings []string) (*Server, error) {
	port, err := freePorts()
	if err != nil {
		return nil, err
	}
	arguments := []string{"dev", "--no-router", "--base-port", strconv.Itoa(port), "--set", "cluster.shards=4"}
	for _, setting := range settings {
		arguments = append(arguments, "--set", setting)
	}
	life, stop := context.WithCancel(context.Background())
	s := &Server{URL: "http://127.0.0.1:" + strconv.Itoa(port), stop: stop, done: make(chan struct{})}
	ready := make(chan struct{})
	go func() {
		defer close(s.done)
		s.err = run(life, binary, arguments, ready)
	}()
	select {
	case <-ready:
		return s, nil
	case <-s.done:
	case <-ctx.Done():
	}
	return nil, errors.Join(ctx.Err(), s.Close())
}

// run returns when the process has ended. The process removes its temporary directory when it is interrupted.
func run(ctx context.Context, binary string, arguments []string, ready chan<- struct{}) error {
	// On Linux, the process ends with the thread that has started it.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	command := exec.CommandContext(ctx, binary, arguments...)
	command.Cancel, command.WaitDelay = func() error { return command.Process.Signal(os.Interrupt) }, stopTimeout
	// The variables of a real cluster must not configure this server.
	command.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "RINGFORT_") })
	endWithParent(command)
	output, writer := io.Pipe()
	defer writer.Close()
	var log tail
	command.Stdout, command.Stderr = writer, &log
	go awaitReady(output, ready)
	err := command.Run()
	if ctx.Err() != nil && command.ProcessState != nil && command.ProcessState.Success() {
		return nil
	}
	return fmt.Errorf("%s dev has ended (%v):\n%s", binary, err, bytes.TrimSpace(log))
}

func awaitReady(output io.Reader, ready chan<- struct{}) {
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if lines.Text() == "ready" {
			close(ready)
			break
		}
	}
	// A pipe that nobody reads would block the server.
	io.Copy(io.Discard, output)
}

// tail keeps the end of a log.
type tail []byte

func (t *tail) Write(text []byte) (int, error) {
	const bytesMax = 8 << 10
	*t = append(*t, text...)
	*t = (*t)[max(len(*t)-bytesMax, 0):]
	return len(text), nil
}

// freePorts returns the first of two consecutive free ports.
func freePorts() (port int, err error) {
	for range 100 {
		var first, second net.Listener
		if first, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
			break
		}
		port = first.Addr().(*net.TCPAddr).Port
		if second, err = net.Listen("tcp", "127.0.0.1:"+strconv.Itoa(port+1)); err == nil {
			return port, errors.Join(first.Close(), second.Close())
		}
		err = errors.Join(err, first.Close())
	}
	return 0, err
}
