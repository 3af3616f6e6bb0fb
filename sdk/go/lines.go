package ringfort

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"io"
	"time"
)

const (
	// silenceMax is three times the interval of a server's progress lines.
	silenceMax = 15 * time.Second
	// lineBytesMax holds a value of 28 MiB in base64. Servers can be set to take those.
	lineBytesMax = 40 << 20
)

// lines is one connection of a watch. It has no goroutine, and reads only while a line is awaited.
type lines struct {
	body       io.Reader
	cancel     context.CancelCauseFunc // closes the connection
	scanner    *bufio.Scanner
	silenceMax time.Duration
}

// line is a line of a watch in JSON.
type line struct {
	wireItem
	Type     EventType `json:"type"`
	Channel  []byte    `json:"channel_b64"`
	Txn      string    `json:"txn"`
	BehindMs uint64    `json:"behind_ms"`
	Code     Code      `json:"code"`
	Token    string    `json:"token"`
}

func newLines(body io.Reader, cancel context.CancelCauseFunc) *lines {
	l := &lines{body: body, cancel: cancel, silenceMax: silenceMax}
	l.scanner = bufio.NewScanner(l)
	l.scanner.Buffer(nil, lineBytesMax)
	// Unlike bufio.ScanLines, this drops a last line that lacks its newline.
	l.scanner.Split(func(data []byte, _ bool) (int, []byte, error) {
		if end := bytes.IndexByte(data, '\n'); end >= 0 {
			return end + 1, data[:end], nil
		}
		return 0, nil, nil
	})
	return l
}

// Read gives the connection up if it stays silent.
func (l *lines) Read(buffer []byte) (int, error) {
	timer := time.AfterFunc(l.silenceMax, func() { l.cancel(context.DeadlineExceeded) })
	defer timer.Stop()
	return l.body.Read(buffer)
}

// next returns bytes that are valid until its next call.
func (l *lines) next() ([]byte, error) {
	if l.scanner.Scan() {
		return l.scanner.Bytes(), nil
	}
	return nil, cmp.Or(l.scanner.Err(), io.ErrUnexpectedEOF)
}

func parseLine(text []byte) (*line, error) {
	var parsed line
	if err := unmarshal(text, &parsed); err != nil {
		return nil, err
	}
	if parsed.Channel != nil {
		parsed.Key = parsed.Channel
	}
	if parsed.Type == "" || parsed.Token == "" || parsed.Type.isChange() && len(parsed.Key) == 0 {
		return nil, errIncomplete
	}
	return &parsed, nil
}
