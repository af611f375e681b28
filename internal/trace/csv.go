package trace

import (
	"bufio"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// fields are the columns that a trace can have; others are ignored.
var fields = []string{"t_ms", "room", "author", "text", "bytes"}

// table reads a CSV file row by row.
type table struct {
	rows   *csv.Reader
	column map[string]int // by field
	width  int            // columns of the header
	lacks  error          // names a column that is missing; a table without rows needs none
}

func newCSV(r io.Reader) (*Reader, error) {
	text := bufio.NewReaderSize(r, headBytes)
	rows := csv.NewReader(text)
	rows.ReuseRecord = true
	rows.FieldsPerRecord = -1 // checked by next: rows may end in empty fields
	var titles int
	rows.Comma, rows.TrimLeadingSpace, titles = separator(text)
	t := &table{rows: rows, column: make(map[string]int)}
	if err := t.readHeader(titles); err != nil {
		return nil, err
	}
	return &Reader{next: t.next}, nil
}

// separator finds the character between the columns, which is the one that makes t_ms a
// column, and whether a space always follows it. titles is the number of lines before the
// one with that column.
func separator(text *bufio.Reader) (sep rune, spaced bool, titles int) {
	head, _ := text.Peek(headBytes)
	for line := range strings.Lines(string(head)) {
		for _, sep := range ",;\t" {
			cells := strings.Split(strings.TrimRight(line, "\r\n"), string(sep))
			isTime := func(cell string) bool { return columnName(strings.Trim(strings.TrimSpace(cell), `"`)) == "t_ms" }
			if len(cells) > 1 && slices.ContainsFunc(cells, isTime) {
				tight := func(cell string) bool { return !strings.HasPrefix(cell, " ") }
				return sep, !slices.ContainsFunc(cells[1:], tight), titles
			}
		}
		titles++
	}
	return ',', false, math.MaxInt
}

func columnName(cell string) string { return strings.ToLower(strings.TrimSpace(cell)) }

// readHeader finds the row that names the columns. Titles may precede it, and a line that
// some spreadsheets write: "sep=;".
func (t *table) readHeader(titles int) error {
	for len(t.column) == 0 {
		header, err := t.rows.Read()
		if errors.Is(err, io.EOF) {
			return errors.New("line 1: the header is missing: no row has a column called t_ms")
		} else if bad, ok := errors.AsType[*csv.ParseError](err); ok && bad.Line <= titles {
			continue // a title need not be valid CSV
		} else if err != nil {
			return csvError(err)
		}
		if !slices.ContainsFunc(header, func(cell string) bool { return columnName(cell) == "t_ms" }) {
			continue
		}
		t.width = len(header)
		for i, cell := range header {
			name := columnName(cell)
			if _, twice := t.column[name]; twice && slices.Contains(fields, name) {
				line, _ := t.rows.FieldPos(i)
				return fmt.Errorf("line %d: two columns are called %s", line, name)
			}
			t.column[name] = i
		}
	}
	line, _ := t.rows.FieldPos(0)
	has := func(name string) bool { _, ok := t.column[name]; return ok }
	switch {
	case !has("room"):
		t.lacks = fmt.Errorf("line %d: no column is called room", line)
	case !has("text") && !has("bytes"):
		t.lacks = fmt.Errorf("line %d: no column is called text or bytes", line)
	}
	return nil
}

// next returns the message of the next row that is not empty.
func (t *table) next() (Message, error) {
	row, err := t.rows.Read()
	for err == nil && isBlank(row) {
		row, err = t.rows.Read()
	}
	if err != nil {
		return Message{}, csvError(err)
	}
	if t.lacks != nil {
		return Message{}, t.lacks
	}
	line, _ := t.rows.FieldPos(0)
	if len(row) < t.width || !isBlank(row[t.width:]) {
		return Message{}, fmt.Errorf("line %d: wrong number of fields: %d, but the header has %d", line, len(row), t.width)
	}
	rec, err := t.record(row)
	if err != nil {
		return Message{}, fmt.Errorf("line %d: %w", line, err)
	}
	return rec.message(line)
}

func isBlank(row []string) bool {
	return !slices.ContainsFunc(row, func(cell string) bool { return strings.TrimSpace(cell) != "" })
}

// csvError returns io.EOF unchanged; a ParseError already names its line.
func csvError(err error) error {
	if errors.Is(err, csv.ErrQuote) || errors.Is(err, csv.ErrBareQuote) {
		return fmt.Errorf(`%w: put quotes around the whole field, and write each " in it as ""`, err)
	}
	if errors.Is(err, io.EOF) || errors.As(err, new(*csv.ParseError)) {
		return err
	}
	return fmt.Errorf("read trace: %w", err)
}

func (t *table) record(row []string) (rec record, err error) {
	cells := make(map[string]*string)
	for _, name := range fields {
		if i, ok := t.column[name]; ok {
			if at, wrong := strayByte(row[i]); wrong != "" {
				return rec, fmt.Errorf("%s: character %d: %s", name, at, wrong)
			}
			cells[name] = &row[i]
		}
	}
	if rec.TMs, err = t.number(*cells["t_ms"]); err != nil {
		return rec, fmt.Errorf("t_ms %w", err)
	}
	rec.Room, rec.Text = cells["room"], cells["text"]
	if author := cells["author"]; author != nil {
		rec.Author = *author
	}
	if length := cells["bytes"]; length != nil && rec.Text == nil {
		if rec.Bytes, err = t.number(*length); err != nil {
			return rec, fmt.Errorf("bytes %w", err)
		}
	}
	return rec, nil
}

// thousands matches a number whose only point or comma may separate a fraction or
// thousands.
var thousands = regexp.MustCompile(`^[+-]?[1-9][0-9]{0,2}[.,][0-9]{3}$`)

// number reads a number. If commas do not separate the columns, a comma may precede a
// fraction, and points may separate thousands.
func (t *table) number(cell string) (*float64, error) {
	text := strings.TrimSpace(cell)
	if t.rows.Comma != ',' {
		if thousands.MatchString(text) {
			return nil, fmt.Errorf("%q can be read in two ways: write it without thousands or with another number of decimals", cell)
		}
		if !strings.Contains(text, ".") {
			text = strings.Replace(text, ",", ".", 1)
		}
	}
	n, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return nil, fmt.Errorf("%q is not a number", cell)
	}
	return &n, nil
}
