package ringfort

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
)

type object = map[string]any

// sites are two mock clusters, a and b, with two endpoints each.
type sites struct {
	t                  *testing.T
	nodes              map[string]*httptest.Server
	checksSessionFirst bool
	fenced             chan struct{} // closed when a is no longer the primary

	mu           sync.Mutex
	primary      string
	refusalsLeft int
	hints        map[string]string
	answers      map[string]int
	// These have the key of each write that was executed, and the node of each request and of each session.
	applied, seen, sessions []string
	down                    string // this node closes each connection without an answer
	needsTokens             bool   // the only token of a cluster is its name
	loses                   string // the next batch loses its "request" or its "answer", and a switchover begins
	downAfterLoss           string
	fenceKey                string // a switchover begins within a batch, at this key
}

// withSites runs a test for both orders in which a mirror may check a write.
func withSites(t *testing.T, test func(*testing.T, *sites)) {
	for name, checksSessionFirst := range map[string]bool{"session first": true, "role first": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := &sites{t: t, checksSessionFirst: checksSessionFirst, primary: "a", fenced: make(chan struct{})}
			s.nodes, s.answers = map[string]*httptest.Server{}, map[string]int{}
			for _, node := range strings.Fields("a1 a2 b1 b2") {
				s.nodes[node] = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { s.serve(node, w, r) }))
				t.Cleanup(s.nodes[node].Close)
			}
			s.hints = map[string]string{"a": s.nodes["b1"].URL, "b": s.nodes["a1"].URL}
			test(t, s)
		})
	}
}

// client begins with its first endpoint.
func (s *sites) client(nodes string, options ...ClientOption) *Client {
	var urls []string
	for _, node := range strings.Fields(nodes) {
		urls = append(urls, s.nodes[node].URL)
	}
	client, err := New(strings.Join(urls, ",")+"?timeout=20s", options...)
	if err != nil {
		s.t.Fatal(err)
	}
	client.turn.Store(0)
	s.t.Cleanup(func() { client.Close() })
	return client
}

func (s *sites) locked(action func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	action()
}

// take compares a list with its expected words, and empties it.
func (s *sites) take(list *[]string, want string) {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if got := strings.Join(*list, " "); got != want {
		s.t.Errorf("got %q, want %q", got, want)
	}
	*list = nil
}

// switchOver lets both clusters refuse this many times. Then b is the primary.
func (s *sites) switchOver(refusals int) { s.locked(func() { s.fence(refusals) }) }

func (s *sites) fence(refusals int) {
	s.primary, s.refusalsLeft = "", refusals
	close(s.fenced)
}

func (s *sites) refuse(cluster string) object {
	if s.refusalsLeft--; s.refusalsLeft == 0 {
		s.primary = "b"
	}
	return object{"status": 409, "code": "not_primary", "outcome": "not_applied", "primary": s.hints[cluster]}
}

func (s *sites) serve(node string, w http.ResponseWriter, r *http.Request) {
	var body object
	s.locked(func() { body = s.answer(node, r) })
	if body == nil {
		panic(http.ErrAbortHandler)
	}
	status, _ := body["status"].(int)
	w.WriteHeader(cmp.Or(status, 200))
	lines := json.NewEncoder(w)
	if lines.Encode(body); body["type"] == nil {
		return
	}
	lines.Encode(object{"type": "current", "token": node[:1]})
	w.(http.Flusher).Flush()
	if node[:1] == "b" {
		<-r.Context().Done()
		return
	}
	select {
	case <-s.fenced:
		lines.Encode(object{"type": "end", "code": "not_primary", "token": "a"})
	case <-r.Context().Done():
	}
}

// answer returns nil if there is none. The state of a watch is one key, whose value is the name of the cluster, and so is a message.
func (s *sites) answer(node string, r *http.Request) object {
	s.seen = append(s.seen, node)
	switch cluster, path, from := node[:1], r.URL.Path, r.URL.Query().Get("from"); {
	case node == s.down:
		return nil
	case s.needsTokens && r.Header.Get("Authorization") != "Bearer "+cluster:
		return object{"status": 401, "code": "unauthenticated"}
	case path == "/v1/sessions":
		s.sessions = append(s.sessions, node)
		return object{"session": fmt.Sprintf("%s%d", digitOf(cluster), len(s.sessions))}
	case path == "/v1/cluster/nodes":
		return object{"nodes": []object{{"id": "n", "state": "active", "evicts": false}}}
	case path == "/v1/batch":
		return s.batch(cluster, r)
	case s.primary != cluster:
		return s.refuse(cluster)
	case path == "/v1/watch" && from != FromState && from != cluster:
		return object{"status": 410, "code": "history_gone"}
	case path == "/v1/watch":
		return object{"type": "put", "key_b64": []byte("k"), "value_b64": []byte(cluster), "version": 1, "token": FromState}
	case strings.HasSuffix(path, "/claim"):
		return object{"items": []object{{"id": 1, "value_b64": []byte(cluster), "receipt": "r", "deliveries": 1}}}
	}
	return object{"results": []object{{"status": 200}}}
}

// digitOf returns the digit with which the sessions of a cluster begin.
func digitOf(cluster string) string { return map[string]string{"a": "1", "b": "2"}[cluster] }

func (s *sites) batch(cluster string, r *http.Request) object {
	var batch struct {
		Atomic bool
		Ops    []struct {
			Op  string
			Key []byte `json:"key_b64"`
		}
	}
	json.NewDecoder(r.Body).Decode(&batch)
	var results []object
	for at, op := range batch.Ops {
		if s.loses != "request" {
			results = append(results, s.execute(cluster, op.Op, string(op.Key), at, r.Header))
		}
	}
	if s.loses != "" {
		s.loses, s.down = "", s.downAfterLoss
		s.fence(7)
		return nil
	}
	if batch.Atomic && results[0]["code"] != nil {
		return results[0]
	}
	return object{"results": results}
}

func (s *sites) execute(cluster, op, key string, at int, header http.Header) object {
	if key == s.fenceKey && s.primary == "a" {
		s.fence(8)
	}
	session, isPrimary := header.Get("Ringfort-Session"), s.primary == cluster
	isForeign := op != "get" && session != "" && session[:1] != digitOf(cluster)
	identity := fmt.Sprint(header.Get("Idempotency-Key"), session[:strings.LastIndex(session, ",")+1], at)
	switch version := s.answers[identity]; {
	case isForeign && (isPrimary || s.checksSessionFirst):
		return object{"status": 409, "code": "session_expired", "outcome": "not_applied"}
	case version != 0 && !isForeign && (session != "" || isPrimary):
		return object{"status": 200, "version": version, "replayed": true}
	case !isPrimary:
		return s.refuse(cluster)
	case op == "get":
		return object{"status": 404, "code": "key_not_found"}
	}
	s.applied = append(s.applied, key)
	s.answers[identity] = len(s.answers) + 1
	return object{"status": 200, "version": s.answers[identity], "deleted": true}
}
