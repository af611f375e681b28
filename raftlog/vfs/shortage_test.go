package vfs

import (
	"errors"
	"io/fs"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestOutlast(t *testing.T) {
	lacking := func(err error) error { return &fs.PathError{Op: "open", Path: "f", Err: err} }
	for _, tt := range []struct {
		name  string
		err   error
		lasts time.Duration
		want  error
	}{
		{"no shortage", nil, 0, nil},
		{"descriptors, for a while", lacking(syscall.EMFILE), 3 * time.Second, nil},
		{"of the whole machine", lacking(syscall.ENFILE), time.Second, nil},
		{"memory", lacking(syscall.ENOMEM), time.Second, nil},
		{"descriptors, for good", lacking(syscall.EMFILE), time.Hour, syscall.EMFILE},
		{"a broken disk", lacking(syscall.EIO), time.Second, syscall.EIO},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				err := Outlast(func() error {
					if time.Since(began) < tt.lasts {
						return tt.err
					}
					return nil
				})
				var wait time.Duration
				if tt.want != syscall.EIO {
					wait = min(tt.lasts, shortageLimit)
				}
				if !errors.Is(err, tt.want) || time.Since(began) != wait {
					t.Errorf("Outlast = %v after %v, want %v after %v", err, time.Since(began), tt.want, wait)
				}
			})
		})
	}
}
