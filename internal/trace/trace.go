// Package trace reads recordings of chat: when, in which room, by whom, and
// what or how much was said. A trace is read as a stream, line by line.
//
// A .jsonl file has one object per line, a .csv file has a header that names its
// columns. So has a .tsv or .txt file, as spreadsheets name those with tabs. Each may be
// gzipped, with .gz added. The fields are
//
//	t_ms    when, in milliseconds since any moment
//	room    where
//	author  by whom
//	text    what was said; or
//	bytes   how long it was: the payload is that much filler
//
// testdata/traces holds two.
//
// Files may be as people and spreadsheets save them: in UTF-8 or UTF-16, with commas,
// semicolons or tabs between columns, names in capitals, empty rows. What cannot be read
// with certainty is an error that names the line and the reason.
package trace

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/roomlog/roomlog/transport/wire"
)

// Message is one line of a trace.
type Message struct {
	Line    int           // its line number in the file, from 1
	At      time.Duration // t_ms
	Room    string
	Author  string
	Payload []byte // belongs to the caller
}

// ErrFormat: the file's name does not end like that of a trace.
var ErrFormat = errors.New("trace: the name must end in .jsonl, .csv, .tsv or .txt, or in .gz behind one of them")

// maxLine bounds a line of JSON: a byte of text takes six at most.
const maxLine = 6*wire.MaxPayload + 4<<10

// Reader reads a trace. It belongs to one goroutine.
type Reader struct {
	next func() (Message, error)
}

// NewReader reads the trace r; name tells its format.
func NewReader(name string, r io.Reader) (*Reader, error) {
	plain, zipped := strings.CutSuffix(strings.ToLower(name), ".gz")
	format := filepath.Ext(plain)
	columns := format == ".csv" || format == ".tsv" || format == ".txt"
	if !columns && format != ".jsonl" {
		return nil, fmt.Errorf("%s: %w", name, ErrFormat)
	}
	if zipped {
		unzipped, err := gzip.NewReader(r)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		r = unzipped
	}
	r = readText(r)
	if columns {
		return newCSV(r)
	}
	return newJSON(r), nil
}

// Next returns the next message, then io.EOF. Other errors name the line.
func (r *Reader) Next() (Message, error) { return r.next() }

// record is a line as it is in the file.
type record struct {
	TMs    *float64 `json:"t_ms"`
	Room   *string  `json:"room"`
	Author string   `json:"author"`
	Text   *string  `json:"text"`
	Bytes  *float64 `json:"bytes"`
}

func (rec record) message(line int) (Message, error) {
	switch {
	case rec.TMs == nil:
		return Message{}, fmt.Errorf("line %d: t_ms is missing", line)
	case math.IsNaN(*rec.TMs) || math.Abs(*rec.TMs) > 1e12: // some thirty years
		return Message{}, fmt.Errorf("line %d: t_ms is %g: want milliseconds", line, *rec.TMs)
	case rec.Room == nil:
		return Message{}, fmt.Errorf("line %d: room is missing", line)
	case rec.Text == nil && rec.Bytes == nil:
		return Message{}, fmt.Errorf("line %d: text and bytes are both missing", line)
	}
	m := Message{Line: line, At: time.Duration(*rec.TMs * 1e6), Room: *rec.Room, Author: rec.Author}
	if rec.Text != nil {
		m.Payload = []byte(*rec.Text)
	} else if n := *rec.Bytes; n >= 0 && n <= wire.MaxPayload && n == math.Trunc(n) {
		m.Payload = filler(int(n))
	} else {
		return Message{}, fmt.Errorf("line %d: bytes is %s: want a whole number from 0 to %d", line, strconv.FormatFloat(n, 'f', -1, 64), wire.MaxPayload)
	}
	if len(m.Payload) > wire.MaxPayload {
		return Message{}, fmt.Errorf("line %d: the text has %d bytes, at most %d are allowed", line, len(m.Payload), wire.MaxPayload)
	}
	return m, nil
}

var fillerText = []byte("as long as the message was ")

func filler(n int) []byte {
	return bytes.Repeat(fillerText, n/len(fillerText)+1)[:n]
}

func newJSON(r io.Reader) *Reader {
	lines := bufio.NewScanner(r)
	lines.Buffer(make([]byte, 0, 64<<10), maxLine)
	n := 0
	return &Reader{next: func() (Message, error) {
		for lines.Scan() {
			n++
			if len(bytes.TrimSpace(lines.Bytes())) == 0 {
				continue
			}
			if at, wrong := strayByte(lines.Text()); wrong != "" {
				return Message{}, fmt.Errorf("line %d: character %d: %s", n, at, wrong)
			}
			var rec record
			if err := json.Unmarshal(lines.Bytes(), &rec); err != nil {
				return Message{}, fmt.Errorf("line %d: %w", n, err)
			}
			return rec.message(n)
		}
		if err := lines.Err(); errors.Is(err, bufio.ErrTooLong) {
			return Message{}, fmt.Errorf("line %d is longer than %d bytes, the most that a line may have", n+1, maxLine)
		} else if err != nil {
			return Message{}, fmt.Errorf("line %d: %w", n+1, err)
		}
		return Message{}, io.EOF
	}}
}
