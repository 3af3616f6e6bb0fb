package ringfort

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

const (
	secretBytesMax = 64 << 10
	pemBytesMax    = 16 << 20
)

// tlsConfig adds the files of the settings to a copy of base. It returns nil for plain HTTP. hasToken means that the program has given
// a token function.
func (s *settings) tlsConfig(base *tls.Config, hasToken bool) (*tls.Config, *Error) {
	hasCA, hasPair := s.parameters["ca"] != "", s.parameters["cert"] != "" || s.parameters["key"] != ""
	hasCredentials := hasToken || s.user != "" || s.parameters["token_file"] != ""
	isHTTPS := s.scheme == "https" || s.scheme == "" && hasCredentials && slices.ContainsFunc(s.hosts, isRemote)
	switch wanted := base != nil || hasCA || hasPair; {
	case wanted && s.scheme == "http":
		return nil, invalid("a CA, a certificate or a TLS configuration needs https://")
	case !wanted && !isHTTPS:
		return nil, nil
	}
	config := &tls.Config{}
	if base != nil {
		config = base.Clone()
	}
	config.NextProtos = []string{"http/1.1"}
	if hasCA {
		pem, err := readText("ca", s.parameters["ca"], pemBytesMax)
		if err != nil {
			return nil, err
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM([]byte(pem)) {
			return nil, invalid("ca has no certificate in PEM")
		}
	}
	if hasPair {
		pair, err := s.keyPair()
		if err != nil {
			return nil, err
		}
		// With Certificates, a server that trusts other CAs would get none, and could not say that it refuses this one.
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return pair, nil }
	}
	return config, nil
}

// isRemote reports whether a host with its port may be another machine. It resolves no name.
func isRemote(authority string) bool {
	if address, err := netip.ParseAddrPort(authority); err == nil {
		return !address.Addr().IsLoopback() || address.Addr().Is4In6()
	}
	return !strings.HasPrefix(strings.ToLower(authority), "localhost:")
}

func (s *settings) keyPair() (*tls.Certificate, *Error) {
	if s.parameters["cert"] == "" || s.parameters["key"] == "" {
		return nil, invalid("cert and key need each other")
	}
	cert, err := readText("cert", s.parameters["cert"], pemBytesMax)
	if err != nil {
		return nil, err
	}
	key, err := readText("key", s.parameters["key"], pemBytesMax)
	if err != nil {
		return nil, err
	}
	pair, pairErr := tls.X509KeyPair([]byte(cert), []byte(key))
	if pairErr != nil {
		return nil, invalid("cert and key: %v", pairErr)
	}
	return &pair, nil
}

// credentials combines the settings with the program's token function, which may be nil.
func (s *settings) credentials(token TokenFunc) (*credentials, *Error) {
	tokenFile, passwordFile, password := s.parameters["token_file"], s.parameters["password_file"], s.password
	switch {
	case token != nil && tokenFile != "", s.user != "" && (token != nil || tokenFile != ""):
		return nil, invalid("give only one of a user, a token file and a token function")
	case s.user == "" && passwordFile != "":
		return nil, invalid("password_file needs a user")
	case s.user != "" && (password == "") == (passwordFile == ""):
		return nil, invalid("a user needs either a password or a password_file")
	case strings.Contains(s.user, ":"):
		return nil, invalid("the name of a user cannot contain a colon")
	case tokenFile != "":
		token = func(context.Context) (string, error) {
			line, err := readSecret("token_file", tokenFile)
			if err != nil {
				return "", err
			}
			return line, nil
		}
		if _, err := readSecret("token_file", tokenFile); err != nil {
			return nil, err
		}
	case passwordFile != "":
		var err *Error
		if password, err = readSecret("password_file", passwordFile); err != nil {
			return nil, err
		}
	}
	c := &credentials{token: token, renewing: make(chan struct{}, 1)}
	if s.user != "" {
		c.current.Store(&authorization{header: "Basic " + base64.StdEncoding.EncodeToString([]byte(s.user+":"+password))})
	}
	return c, nil
}

// readSecret reads a file with one line.
func readSecret(name, path string) (string, *Error) {
	text, err := readText(name, path, secretBytesMax)
	if err != nil {
		return "", err
	}
	if text = strings.TrimRight(text, "\r\n"); text == "" || strings.ContainsAny(text, "\r\n") {
		return "", invalid("%s must have one line", name)
	}
	return text, nil
}

// readText reads a file in UTF-8, or in UTF-16 with a byte-order mark.
func readText(name, path string, bytesMax int) (string, *Error) {
	content, err := readFile(name, path, bytesMax)
	if err != nil {
		return "", err
	}
	text, isValid := string(content), utf8.Valid(content)
	if strings.HasPrefix(text, "\xff\xfe") {
		text, isValid = decodeUTF16(content, binary.LittleEndian)
	} else if strings.HasPrefix(text, "\xfe\xff") {
		text, isValid = decodeUTF16(content, binary.BigEndian)
	}
	if !isValid || strings.Contains(text, "\x00") {
		return "", invalid("%s has zero bytes or malformed text; save it as UTF-8", name)
	}
	return strings.TrimPrefix(text, "\ufeff"), nil
}

// decodeUTF16 encodes its result again to check it, because utf16.Decode silently replaces an unpaired surrogate.
func decodeUTF16(content []byte, order binary.ByteOrder) (text string, isValid bool) {
	units := make([]uint16, len(content)/2)
	used, err := binary.Decode(content, order, units)
	runes := utf16.Decode(units)
	return string(runes), err == nil && used == len(content) && slices.Equal(utf16.Encode(runes), units)
}

// readFile names the setting in errors. The path could be a secret that was given in its place.
func readFile(name, path string, bytesMax int) ([]byte, *Error) {
	var content []byte
	file, err := os.Open(path)
	if err == nil {
		defer file.Close()
		content, err = io.ReadAll(io.LimitReader(file, int64(bytesMax)+1))
	}
	if withPath := new(fs.PathError); errors.As(err, &withPath) {
		err = withPath.Err
	}
	if err != nil {
		return nil, &Error{Code: ErrInvalidArgument, Message: name + " cannot be read: " + err.Error(), cause: err}
	}
	if len(content) > bytesMax {
		return nil, invalid("%s has more than %d bytes", name, bytesMax)
	}
	return content, nil
}
