package web

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/iotest"
)

func readFrom(t *testing.T, b *bodies, body io.Reader) ([]byte, func(), error) {
	t.Helper()
	return b.read(httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/events", body))
}

// Senders that fill the budget and then stall lose their memory to a later body of any size.
func TestStalledBodiesMakeRoom(t *testing.T) {
	data := make([]byte, payloadMax)
	rand.Read(data)
	for _, size := range []int{smallBodyMax / 2, payloadMax - 1} {
		var b bodies
		var senders []*io.PipeWriter
		results := make(chan error)
		for range bodiesMax/size + 1 {
			r, w := io.Pipe()
			go func() {
				got, release, err := readFrom(t, &b, r)
				if err == nil && !bytes.Equal(got, data[:size]) {
					t.Error("a stalled body was changed")
				}
				release()
				r.Close()
				results <- err
			}()
			w.Write(data[:size])
			senders = append(senders, w)
		}
		for _, want := range [][]byte{nil, data[1:2], data[1 : pieceSize+2], data} {
			got, release, err := readFrom(t, &b, iotest.HalfReader(bytes.NewReader(want)))
			if err != nil || !bytes.Equal(got, want) {
				t.Errorf("got %d of %d bytes (error: %v)", len(got), len(want), err)
			}
			release()
		}
		kept := 0
		for _, w := range senders {
			w.Close()
			if !errors.Is(<-results, errCrowded) {
				kept += size
			}
		}
		if kept+payloadMax > bodiesMax || b.used != 0 || len(b.arriving) != 0 {
			t.Errorf("%d bytes were kept; %d bytes and %d uploads are left", kept, b.used, len(b.arriving))
		}
	}
}

// Complete bodies count until they are released, and large ones leave room for small ones.
func TestBodyLimits(t *testing.T) {
	var b bodies
	data := make([]byte, payloadMax+1)
	for _, step := range []struct {
		size int
		want error
	}{{payloadMax + 1, errTooLarge}, {payloadMax, nil}, {payloadMax, nil}, {smallBodyMax + 1, errCrowded}, {smallBodyMax, nil}} {
		_, release, err := readFrom(t, &b, iotest.HalfReader(bytes.NewReader(data[:step.size])))
		if !errors.Is(err, step.want) {
			t.Errorf("%d bytes: got %v, want %v", step.size, err, step.want)
		}
		if err != nil {
			release()
		}
	}
}
