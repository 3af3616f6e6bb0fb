package ringfort

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestURLsNameEndpoints(t *testing.T) {
	for url, want := range map[string]string{
		"a":                                      "http://a:7400",
		"https://ada:s%40cret@a,b:1/x/y/":        "https://a:7400/x/y,https://b:1/x/y",
		"http://a:1/, http://[::1]":              "http://a:1,http://[::1]:7400",
		"ada:secret@a":                           "https://a:7400",
		"ada:secret@localhost,10.0.0.7":          "https://localhost:7400,https://10.0.0.7:7400",
		"ada:secret@localhost.example":           "https://localhost.example:7400",
		"ada:secret@127.0.0.1.example":           "https://127.0.0.1.example:7400",
		"ada:secret@LocalHost,127.8.0.1:1,[::1]": "http://LocalHost:7400,http://127.8.0.1:1,http://[::1]:7400",
		"ada:secret@[::ffff:127.0.0.1]":          "https://[::ffff:127.0.0.1]:7400",
		"http://ada:secret@a":                    "http://a:7400",
		"a,https://b?timeout=1.5s":               "https://a:7400,https://b:7400",
	} {
		client, err := New(url)
		if got := fmt.Sprintf("%+v %#[1]v", client); err != nil || got != fmt.Sprintf("ringfort.Client(%s) ringfort.Client(%[1]s)", want) {
			t.Errorf("%s: %s, %v", url, got, err)
		}
	}
}

func TestEachKindOfCredentialMeansTLS(t *testing.T) {
	file := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	check := func(url string, options ...ClientOption) {
		t.Helper()
		if client, err := New(url, options...); err != nil || client.endpoints[0].base != "https://a:7400" {
			t.Errorf("%q: %v, %v", url, client, err)
		}
	}
	check("a?token_file=" + file)
	check("ada@a?password_file=" + file)
	check("a", WithToken(func(context.Context) (string, error) { return "secret", nil }))
	t.Setenv("RINGFORT_URL", "a")
	t.Setenv("RINGFORT_TOKEN_FILE", file)
	check("")
}

func TestAServerWithoutTLSGetsNoPassword(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("a request has arrived") }))
	defer server.Close()
	client, err := New("ada:secret@db.example?timeout=30s")
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	client.endpoints[0].transport.DialContext = func(_ context.Context, network, _ string) (net.Conn, error) {
		return net.Dial(network, server.Listener.Addr().String())
	}
	err = within(t, startPut(ctx, client, "a"))
	if expect(t, err, "tls not_applied"); !strings.Contains(err.Error(), "write http://") {
		t.Errorf("the error is %v", err)
	}
}

func TestBadURLsAreRefusedWithoutTheirSecrets(t *testing.T) {
	for _, url := range []string{
		"ftp://ada:secret@a", "ada:secret", "ada:secret/x@a", "ada:1?secret@a", "ada:secret#@a", "ada:secret%@a", "ada@a", "a:0", "a:70000", "::1",
		"[a]:1", "a,", "http://a,https://b", "a/x,b/y", "a?password=secret", "a?timeout=5", "a?timeout=61s", "a?timeout=1s&timeout=1s",
		"a?token_file=secret", "ada:secret@a?token_file=t", "http://a?ca=ca.pem", "a?cert=c.pem", "a?password_file=p",
	} {
		if _, err := New(url); !errors.Is(err, ErrInvalidArgument) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", url, err)
		}
	}
	if _, err := New("http://a", WithTLS(&tls.Config{})); !errors.Is(err, ErrInvalidArgument) {
		t.Errorf("TLS with http: %v", err)
	}
}

func TestVariablesAddOnlyWhatTheURLLacks(t *testing.T) {
	for url, want := range map[string]string{"a": "env|p|t", "ada@a": "ada|p|", "ada:x@a": "ada||", "a?token_file=u": "||u"} {
		variables := map[string]string{"RINGFORT_URL": url, "RINGFORT_USER": "env", "RINGFORT_PASSWORD_FILE": "p", "RINGFORT_TOKEN_FILE": "t"}
		s, err := settingsFromEnvironment(func(name string) string { return variables[name] }, false)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.user + "|" + s.parameters["password_file"] + "|" + s.parameters["token_file"]; got != want {
			t.Errorf("%s: %s", url, got)
		}
	}
}

func TestSecretFilesHaveOneLine(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	for content, want := range map[string]string{
		" a b \r\n": " a b ", "\xef\xbb\xbfé": "é", "\xff\xfe\xe9\x00\n\x00": "é", "\xfe\xff\x00\xe9": "é",
		"\xff\xfe\x3d\xd8\x00\xde\xfd\xff": "\U0001f600\ufffd", "": "", "a\nb": "", strings.Repeat("a", secretBytesMax+1): "",
	} {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := readSecret("password_file", path); got != want || (err != nil) != (want == "") {
			t.Errorf("%.20q: %q, %v", content, got, err)
		}
	}
}

func TestAFileThatIsNotTextIsRefused(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	for _, content := range []string{"a\x00b\x00", "\x00a\x00b", "\xff", "\xff\xfea", "\xff\xfe\x00\xd8a\x00"} {
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, url := range []string{"ada@a?password_file=", "a?ca="} {
			if _, err := New(url + path); !errors.Is(err, ErrInvalidArgument) || !strings.Contains(err.Error(), "save it as UTF-8") {
				t.Errorf("%s with %q: %v", url, content, err)
			}
		}
	}
}
