package ringfort

import (
	"cmp"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	timeoutDefault = 5 * time.Second
	timeoutMax     = time.Minute
)

var (
	parameterNames = []string{"timeout", "ca", "cert", "key", "password_file", "token_file"}
	hostName       = regexp.MustCompile(`^[A-Za-z0-9._-]+$`)
)

// settings are the parts of a URL. No error quotes any of them: in a mistyped URL, each can be a part of the password.
type settings struct {
	scheme     string // empty if the URL has none
	hosts      []string
	path       string // encoded, without a final slash
	user       string
	password   string
	parameters map[string]string
	timeout    time.Duration
}

// settingsFromEnvironment reads the variables. hasToken means that the program has given a token function.
func settingsFromEnvironment(getenv func(string) string, hasToken bool) (*settings, *Error) {
	s, err := parseURL(cmp.Or(getenv("RINGFORT_URL"), getenv("RINGFORT_ENDPOINT"), "127.0.0.1"))
	if err != nil {
		return nil, err
	}
	add := func(name string) {
		s.parameters[name] = cmp.Or(s.parameters[name], getenv("RINGFORT_"+strings.ToUpper(name)))
	}
	add("ca")
	add("cert")
	add("key")
	if hasToken || s.parameters["token_file"] != "" {
		return s, nil
	}
	if s.user == "" {
		s.user = getenv("RINGFORT_USER")
		add("token_file")
	}
	if s.password == "" {
		add("password_file")
	}
	return s, nil
}

func parseURL(text string) (*settings, *Error) {
	s := &settings{parameters: map[string]string{}, timeout: timeoutDefault}
	if strings.Contains(text, "#") {
		return nil, invalid("the URL contains #; write it as %%23")
	}
	text, query, _ := strings.Cut(strings.TrimSpace(text), "?")
	text, err := s.cutScheme(text)
	if err != nil {
		return nil, err
	}
	if at := strings.LastIndex(text, "@"); at >= 0 {
		if err := s.parseUser(text[:at]); err != nil {
			return nil, err
		}
		text = text[at+1:]
	}
	for _, host := range strings.Split(text, ",") {
		if err := s.parseHost(strings.TrimSpace(host)); err != nil {
			return nil, err
		}
	}
	if err := s.parseQuery(query); err != nil {
		return nil, err
	}
	return s, nil
}

func (s *settings) cutScheme(text string) (string, *Error) {
	scheme, rest, found := strings.Cut(text, "://")
	if !found || strings.Contains(scheme, ",") {
		return text, nil
	}
	scheme = strings.ToLower(scheme)
	if scheme != "http" && scheme != "https" {
		return "", invalid("the scheme of the URL must be http or https")
	}
	if s.scheme != "" && s.scheme != scheme {
		return "", invalid("the hosts of the URL have different schemes")
	}
	s.scheme = scheme
	return rest, nil
}

func (s *settings) parseUser(text string) *Error {
	user, password, _ := strings.Cut(text, ":")
	user, userErr := url.PathUnescape(user)
	password, passwordErr := url.PathUnescape(password)
	if userErr != nil || passwordErr != nil || user == "" || strings.Contains(text, "/") {
		return invalid("the URL needs a user before @, and percent-encoding in the user and the password")
	}
	s.user, s.password = user, password
	return nil
}

func (s *settings) parseHost(text string) *Error {
	text, err := s.cutScheme(text)
	if err != nil {
		return err
	}
	authority, path, _ := strings.Cut(text, "/")
	if path = strings.TrimRight(path, "/"); path != "" {
		parsed, err := url.Parse("/./" + path)
		if err != nil {
			return invalid("the path of the URL is malformed")
		}
		path = strings.TrimPrefix(parsed.EscapedPath(), "/.")
		if s.path != "" && s.path != path {
			return invalid("the hosts of the URL have different paths")
		}
		s.path = path
	}
	if !strings.Contains(authority, ":") || strings.HasSuffix(authority, "]") {
		authority += ":7400"
	}
	host, port, splitErr := net.SplitHostPort(authority)
	isHost := hostName.MatchString(host)
	if strings.HasPrefix(authority, "[") {
		address, err := netip.ParseAddr(host)
		isHost = err == nil && address.Is6() && address.Zone() == ""
	}
	if number, err := strconv.ParseUint(port, 10, 16); splitErr != nil || err != nil || number == 0 || !isHost {
		return invalid("a host of the URL is malformed; hosts look like db1.example.org, 10.0.0.7:7400 or [::1]:7400")
	}
	s.hosts = append(s.hosts, authority)
	return nil
}

func (s *settings) parseQuery(query string) *Error {
	for _, pair := range strings.FieldsFunc(query, func(r rune) bool { return r == '&' }) {
		name, value, _ := strings.Cut(pair, "=")
		if !slices.Contains(parameterNames, name) {
			return invalid("the URL has an unknown parameter; it takes %s", strings.Join(parameterNames, ", "))
		}
		value, err := url.PathUnescape(value)
		if err != nil || value == "" || s.parameters[name] != "" {
			return invalid("the parameter %s of the URL is empty, malformed or repeated", name)
		}
		s.parameters[name] = value
	}
	if text := s.parameters["timeout"]; text != "" {
		timeout, err := time.ParseDuration(text)
		if err != nil || timeout < time.Millisecond || timeout > timeoutMax {
			return invalid("the timeout must be 1ms to 60s, with its unit")
		}
		s.timeout = timeout
	}
	return nil
}
