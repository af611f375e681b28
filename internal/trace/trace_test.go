package trace

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
)

func readAll(t *testing.T, r *Reader) ([]Message, error) {
	t.Helper()
	var all []Message
	for {
		m, err := r.Next()
		if errors.Is(err, io.EOF) {
			return all, nil
		}
		if err != nil {
			return all, err
		}
		all = append(all, m)
	}
}

func show(all []Message) string {
	var b strings.Builder
	for _, m := range all {
		fmt.Fprintf(&b, "%d %v %s %s %q\n", m.Line, m.At, m.Room, m.Author, m.Payload)
	}
	return b.String()
}

func TestFormats(t *testing.T) {
	const jsonl = `{"t_ms": 0, "room": "a", "author": "u1", "text": "grüße"}

{"t_ms": 1500.5, "room": "b", "author": "u2", "bytes": 5}
{"t_ms": 1600, "room": "b", "text": ""}`
	const csv = "t_ms,room,author,bytes\n0,a,u1,0\n1500.5,b,u2,30\n"
	for _, tt := range []struct{ name, file, text, want string }{
		{"lines of JSON", "x.jsonl", jsonl, "1 0s a u1 \"grüße\"\n3 1.5005s b u2 \"as lo\"\n4 1.6s b  \"\"\n"},
		{"columns", "x.csv", csv, "2 0s a u1 \"\"\n3 1.5005s b u2 \"as long as the message was as \"\n"},
		{"columns in another order, with text", "x.csv", "text,room,t_ms\n\"a, b\",r,7\n\"two\nlines\",r,8\nc,r,9\n",
			"2 7ms r  \"a, b\"\n3 8ms r  \"two\\nlines\"\n5 9ms r  \"c\"\n"},
		{"no messages", "x.jsonl", "", ""},
		{"a header alone", "x.csv", "t_ms,room\n", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			var zipped bytes.Buffer
			w := gzip.NewWriter(&zipped)
			if _, err := io.WriteString(w, tt.text); err != nil {
				t.Fatal(err)
			}
			if err := w.Close(); err != nil {
				t.Fatal(err)
			}
			for name, input := range map[string]io.Reader{tt.file: strings.NewReader(tt.text), tt.file + ".gz": &zipped} {
				r, err := NewReader(name, input)
				if err != nil {
					t.Fatal(err)
				}
				all, err := readAll(t, r)
				if err != nil || show(all) != tt.want {
					t.Errorf("%s: got\n%s%v, want\n%s", name, show(all), err, tt.want)
				}
			}
		})
	}
}

// utf16 encodes text as spreadsheets do. mark says whether it begins with a byte order mark.
func utf16(order unicode.Endianness, mark unicode.BOMPolicy, text string) string {
	encoded, err := unicode.UTF16(order, mark).NewEncoder().String(text)
	if err != nil {
		panic(err)
	}
	return encoded
}

// TestAsSaved reads the same trace in all the forms in which people and spreadsheets save it.
func TestAsSaved(t *testing.T) {
	const (
		columns = "t_ms,room,author,text\n0,größe,ann,hi\n1500.5,b,,\"a, b\"\n"
		objects = `{"t_ms": 0, "room": "größe", "author": "ann", "text": "hi"}` + "\n" + `{"t_ms": 1500.5, "room": "b", "text": "a, b"}` + "\n"
		want    = "0s größe ann \"hi\"\n1.5005s b  \"a, b\"\n"
	)
	tabs := "t_ms\troom\tauthor\ttext\r\n0\tgröße\tann\thi\r\n1500,5\tb\t\ta, b\r\n"
	for _, tt := range []struct{ name, file, text string }{
		{"plain", "x.csv", columns},
		{"a mark", "x.csv", "\ufeff" + columns},
		{"a mark before JSON", "x.jsonl", "\ufeff" + objects},
		{"capitals at the end of the name", "X.CSV", columns},
		{"capitals at the end of the other name", "X.JsonL", objects},
		{"UTF-16 with tabs", "x.csv", utf16(unicode.LittleEndian, unicode.UseBOM, tabs)},
		{"Excel's Unicode text", "x.txt", utf16(unicode.LittleEndian, unicode.UseBOM, tabs)},
		{"tabs", "x.tsv", tabs},
		{"UTF-16, big endian", "x.csv", utf16(unicode.BigEndian, unicode.UseBOM, columns)},
		{"UTF-16 without a mark", "x.csv", utf16(unicode.LittleEndian, unicode.IgnoreBOM, columns)},
		{"big endian without a mark", "x.jsonl", utf16(unicode.BigEndian, unicode.IgnoreBOM, objects)},
		{"semicolons", "x.csv", "t_ms;room;author;text\n0;größe;ann;hi\n1500,5;b;;a, b\n"},
		{"the separator in a line", "x.csv", "sep=;\n\"t_ms\";\"room\";\"author\";\"text\"\n0;größe;ann;hi\n1500.5;b;;a, b\n"},
		{"a header in capitals, with spaces", "x.csv", strings.Replace(columns, "t_ms,room", " T_MS,Room ", 1)},
		{"spaces behind commas", "x.csv", strings.NewReplacer(",", ", ", "a, b", "a, b").Replace(columns)},
		{"empty rows", "x.csv", strings.ReplaceAll(columns, "\n", "\n\n,,,\n  \n")},
		{"a title", "x.csv", "Chat of Monday\n\n" + columns},
		{"a title that begins with a quote", "x.csv", "\"Monday\" chat\n" + columns},
		{"a title with quotes", "x.csv", "Chat of \"Monday\"\n" + columns},
		{"empty fields at the end", "x.csv", strings.ReplaceAll(columns, "\n", ",,\n")},
		{"carriage returns", "x.csv", strings.ReplaceAll(columns, "\n", "\r")},
		{"carriage returns behind JSON", "x.jsonl", strings.ReplaceAll(objects, "\n", "\r")},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r, err := NewReader(tt.file, strings.NewReader(tt.text))
			if err != nil {
				t.Fatal(err)
			}
			all, err := readAll(t, r)
			var got strings.Builder
			for _, m := range all {
				fmt.Fprintf(&got, "%v %s %s %q\n", m.At, m.Room, m.Author, m.Payload)
			}
			if err != nil || got.String() != want {
				t.Errorf("got\n%s%v, want\n%s", &got, err, want)
			}
		})
	}
}

// FuzzReader checks that all messages that are read can be published, whatever the input is.
func FuzzReader(f *testing.F) {
	for _, text := range []string{"t_ms,room,text\n0,a,b\n", "\ufeffsep=;\nT_MS;room;bytes\n1,5;a;3\n", `{"t_ms": 0, "room": "a", "bytes": 1}`, "t\x00_\x00", "\xfe\xff\x00t"} {
		f.Add([]byte(text), true)
		f.Add([]byte(text), false)
	}
	f.Fuzz(func(t *testing.T, text []byte, columns bool) {
		name := "x.jsonl"
		if columns {
			name = "x.csv"
		}
		r, err := NewReader(name, bytes.NewReader(text))
		for err == nil {
			var m Message
			if m, err = r.Next(); err == nil && (!utf8.Valid(m.Payload) || !utf8.ValidString(m.Room+m.Author) || len(m.Payload) > 1<<20 || m.Line < 1) {
				t.Errorf("%q gives the message %+v", text, m)
			}
		}
	})
}

func TestErrorsNameTheLine(t *testing.T) {
	const ok = `{"t_ms": 0, "room": "a", "text": "x"}` + "\n"
	for _, tt := range []struct{ name, file, text, want string }{
		{"no JSON", "x.jsonl", ok + "hello\n", "line 2: invalid character"},
		{"no time", "x.jsonl", ok + ok + `{"room": "a", "text": "x"}`, "line 3: t_ms is missing"},
		{"no room", "x.jsonl", `{"t_ms": 0, "text": "x"}`, "line 1: room is missing"},
		{"no payload", "x.jsonl", `{"t_ms": 0, "room": "a"}`, "line 1: text and bytes are both missing"},
		{"bytes below 0", "x.jsonl", `{"t_ms": 0, "room": "a", "bytes": -1}`, "line 1: bytes is -1"},
		{"bytes at the limit and beyond", "x.jsonl", `{"t_ms": 0, "room": "a", "bytes": 1048576}` + "\n" +
			`{"t_ms": 0, "room": "a", "bytes": 1048577}`, "line 2: bytes is 1048577"},
		{"text beyond the limit", "x.jsonl", `{"t_ms": 0, "room": "a", "text": "` + strings.Repeat("x", 1<<20+1) + `"}`,
			"line 1: the text has 1048577 bytes"},
		{"an endless line", "x.jsonl", ok + strings.Repeat("x", 7<<20), "line 2 is longer than"},
		{"a time beyond all bounds", "x.jsonl", `{"t_ms": 1e300, "room": "a", "text": ""}`, "line 1: t_ms is 1e+300"},
		{"a column's time", "x.csv", "t_ms,room,bytes\n0,a,1\nx,a,1\n", `line 3: t_ms "x"`},
		{"a column's length", "x.csv", "t_ms,room,bytes\n0,a,much\n", `line 2: bytes "much"`},
		{"a column too few", "x.csv", "t_ms,room,bytes\n0,a\n", "line 2: wrong number of fields"},
		{"a time that can be read in two ways", "x.csv", "t_ms;room;bytes\n1.500;a;1\n", `line 2: t_ms "1.500" can be read in two ways`},
		{"half a byte of text", "x.csv", "t_ms,room,bytes\n0,a,1.5\n", "line 2: bytes is 1.5: want a whole number"},
		{"a column twice", "x.csv", "t_ms,room,Room\n0,a,b\n", "line 1: two columns are called room"},
		{"no header", "x.csv", "0,a,b\n", "line 1: the header is missing"},
		{"another code page", "x.csv", "t_ms,room,text\n0,a,b\n1,a,gr\xfc\xdfe\n", "line 3: text: character 3: byte 0xfc is not UTF-8: save the file as UTF-8"},
		{"another code page in JSON", "x.jsonl", ok + "{\"t_ms\": 0, \"room\": \"a\", \"text\": \"\xfc\"}", "line 2: character 35: byte 0xfc is not UTF-8"},
		{"no column for the room", "x.csv", "t_ms,bytes\n0,1\n", "line 1: no column is called room"},
		{"no column for the text", "x.csv", "Monday\nt_ms,room,message\n0,a,b\n", "line 2: no column is called text or bytes"},
		{"no column for the time", "x.csv", "time;room;text\n0;a;b\n", "no row has a column called t_ms"},
		{"prose", "x.txt", "He said \"hello\" to me.\n", "line 1: the header is missing"},
		{"a quote at the beginning", "x.tsv", "t_ms\troom\ttext\n0\ta\t\"hi\" she said\n", `line 2, column 8: extraneous or missing " in quoted-field: put quotes`},
		{"a quote in the header", "x.csv", "Monday\nsize 5\",t_ms,room,text\n1,0,a,b\n", `line 2, column 7: bare " in non-quoted-field: put quotes`},
		{"a quote in the middle", "x.csv", "t_ms,room,text\n0,a,say \"hi\"\n", `line 2, column 9: bare " in non-quoted-field: put quotes`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r, err := NewReader(tt.file, strings.NewReader(tt.text))
			if err == nil {
				_, err = readAll(t, r)
			}
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("error %v, want %q", err, tt.want)
			}
		})
	}
}

func TestNewReaderRefuses(t *testing.T) {
	for _, name := range []string{"x", "x.xlsx", "x.json.gz", "x.gz", "jsonl"} {
		if _, err := NewReader(name, strings.NewReader("")); !errors.Is(err, ErrFormat) {
			t.Errorf("NewReader(%s) = %v, want ErrFormat", name, err)
		}
	}
	if _, err := NewReader("x.jsonl.gz", strings.NewReader("not zipped at all")); err == nil {
		t.Error("NewReader accepted plain text as gzip")
	}
	if _, err := NewReader("x.csv", strings.NewReader("")); err == nil {
		t.Error("NewReader accepted a CSV file without a header")
	}
}

// TestTheTracesAtHand compares the traces in testdata with their README.
func TestTheTracesAtHand(t *testing.T) {
	for _, tt := range []struct {
		file            string
		messages, rooms int
		last            time.Duration
	}{
		{"irc-ubuntu.jsonl.gz", 61621, 48, 20850 * time.Second},
		{"live-stream.csv.gz", 26323, 1, 3*time.Hour + 8*time.Minute},
	} {
		t.Run(tt.file, func(t *testing.T) {
			f, err := os.Open(filepath.Join("..", "..", "testdata", "traces", tt.file))
			if err != nil {
				t.Fatal(err)
			}
			defer f.Close()
			r, err := NewReader(tt.file, f)
			if err != nil {
				t.Fatal(err)
			}
			all, err := readAll(t, r)
			if err != nil {
				t.Fatal(err)
			}
			rooms := make(map[string]bool)
			for i, m := range all {
				rooms[m.Room] = true
				if i > 0 && m.At < all[i-1].At {
					t.Fatalf("line %d is older than the previous one", m.Line)
				}
			}
			last := all[len(all)-1].At
			if len(all) != tt.messages || len(rooms) != tt.rooms || (last-tt.last).Abs() > time.Minute {
				t.Errorf("got %d messages in %d rooms, the last at %v", len(all), len(rooms), last)
			}
		})
	}
}
