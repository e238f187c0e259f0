package s3storage

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"

	"github.com/lianadb/liana/kv"
	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/server/testenv/s3test"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

// connectTo returns the storage at a prefix, without a lock.
func connectTo(t *testing.T, prefix string) *storage {
	t.Helper()
	location, err := ParseLocation("s3://"+s3test.Bucket+"/"+prefix, "")
	must(t, err)
	s, err := connect(t.Context(), location, time.Minute)
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	return s
}

func objectNames(t *testing.T, s *storage) (names []string) {
	t.Helper()
	must(t, s.List(t.Context(), "", true, func(name string, _ backup.FileInfo) error {
		names = append(names, name)
		return nil
	}))
	return names
}

func TestStorage(t *testing.T) {
	s3test.Start(t)
	t.Run("ReadAndWrite", testReadAndWrite)
	t.Run("WritersExcludeEachOther", testWritersExcludeEachOther)
	t.Run("ExpiredLock", testExpiredLock)
	t.Run("UnrelatedPrefix", testUnrelatedPrefix)
}

func testReadAndWrite(t *testing.T) {
	ctx, s := t.Context(), connectTo(t, "a b/c")
	must(t, connectTo(t, "a b/c2").putObject(ctx, "sibling", []byte("x")))
	wantError(t, s.Write(ctx, "x", nil), "reading only")
	large := bytes.Repeat([]byte("x"), 17<<20) // The library's threshold for multipart uploads is 16 MiB.
	must(t, s.putObject(ctx, "dir/large", large))
	info, err := s.client.StatObject(ctx, s3test.Bucket, "a b/c/dir/large", minio.StatObjectOptions{})
	if err != nil || strings.Contains(info.ETag, "-") {
		t.Errorf("ETag = %q, %v; want the ETag of a single-part upload", info.ETag, err)
	}
	if got, err := s.Read(ctx, "dir/large", int64(len(large))); err != nil || !bytes.Equal(got, large) {
		t.Errorf("Read returned %d bytes, %v; want the %d that were written", len(got), err, len(large))
	}
	if _, err := s.Read(ctx, "dir/large", 10); !errors.Is(err, kv.ErrCorruption) {
		t.Errorf("Read of an oversized object: got %v, want ErrCorruption", err)
	}
	if _, err := s.Read(ctx, "missing", 10); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Read of a missing object: got %v, want ErrNotExist", err)
	}
	if got := objectNames(t, s); !slices.Equal(got, []string{"dir/large"}) {
		t.Errorf("objects = %q, want only dir/large", got)
	}
	canceled, cancel := context.WithCancel(ctx)
	cancel()
	if err := s.List(canceled, "", true, nil); !errors.Is(err, context.Canceled) {
		t.Errorf("canceled List: got %v, want context.Canceled", err)
	}
}

func testWritersExcludeEachOther(t *testing.T) {
	ctx, s := t.Context(), connectTo(t, "writers")
	first, err := Open(ctx, s.location, backup.Create, time.Minute)
	must(t, err)
	_, _, err = first.Put(ctx, []byte("rows"))
	must(t, err)
	_, err = Open(ctx, s.location, backup.ReadWrite, time.Minute)
	wantError(t, err, "another backup or prune may be running")
	reader, err := Open(ctx, s.location, backup.ReadOnly, time.Minute)
	must(t, err)
	must(t, errors.Join(reader.Close(), first.Close()))
	if got := objectNames(t, s); len(got) != 1 {
		t.Errorf("objects = %q, want one block and no locks", got)
	}
}

// With a lease of zero, every lock has expired, including the writer's own.
func testExpiredLock(t *testing.T) {
	ctx, s := t.Context(), connectTo(t, "expired")
	killed, unrelated := lockPrefix+rand.Text(), lockPrefix+"txt"
	must(t, s.putObject(ctx, killed, []byte("x")))
	must(t, s.putObject(ctx, unrelated, []byte("x")))
	_, err := acquireLock(ctx, s, lockLease)
	wantError(t, err, "delete s3://backups/expired/"+killed)
	s.lock, err = acquireLock(ctx, s, 0)
	must(t, err)
	if got := objectNames(t, s); !slices.Equal(got, []string{s.lock.name, unrelated}) {
		t.Errorf("objects = %q, want the new lock and the unrelated object", got)
	}
	wantError(t, s.Write(ctx, "x", []byte("x")), "lost the lock")
	wantError(t, s.Remove(ctx, "x"), "lost the lock")

	renewed := connectTo(t, "renewed")
	renewed.lock, err = acquireLock(ctx, renewed, lockLease)
	must(t, err)
	old := time.Now().Add(-time.Minute)
	renewed.lock.renewed = old
	renewed.lock.renew()
	if !renewed.lock.renewed.After(old) {
		t.Error("a valid lock was not renewed")
	}
	renewed.lock.renewed = time.Now().Add(-lockLease)
	renewed.lock.renew()
	wantError(t, renewed.Sync(), "lost the lock")
}

func testUnrelatedPrefix(t *testing.T) {
	ctx, s := t.Context(), connectTo(t, "unrelated")
	_, err := Open(ctx, s.location, backup.ReadOnly, time.Minute)
	wantError(t, err, "not a backup location")
	must(t, s.putObject(ctx, "notes.txt", []byte("x")))
	_, err = Open(ctx, s.location, backup.Create, time.Minute)
	wantError(t, err, "unrelated files")
}

// connectToHandler returns a storage whose server is handler.
func connectToHandler(t *testing.T, handler http.HandlerFunc) *storage {
	s3test.Isolate(t)
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)
	for name, value := range map[string]string{
		"AWS_ENDPOINT_URL": server.URL, "AWS_REGION": "us-east-1",
		"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret", "AWS_SESSION_TOKEN": "hunter2",
	} {
		t.Setenv(name, value)
	}
	return connectTo(t, "")
}

func TestErrorsOmitSecrets(t *testing.T) {
	s := connectToHandler(t, func(w http.ResponseWriter, r *http.Request) {
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprintf(w, "<Error><Code>InvalidToken</Code><Message>bad token %s</Message></Error>",
			r.Header.Get("X-Amz-Security-Token"))
	})
	_, err := s.Read(t.Context(), "x", 10)
	wantError(t, err, "read s3://backups/x: InvalidToken: bad token [redacted]")
}

func TestTruncatedDownloadIsRetried(t *testing.T) {
	var requests atomic.Int32
	s := connectToHandler(t, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Last-Modified", "Thu, 17 Dec 2026 06:01:02 GMT")
		w.Header().Set("Content-Length", "4")
		fmt.Fprint(w, "rows"[:2*requests.Add(1)])
	})
	if got, err := s.Read(t.Context(), "x", 10); err != nil || string(got) != "rows" {
		t.Errorf("Read = %q, %v; want the complete content", got, err)
	}
}

// The server may have stored the lock even though its response never arrived.
func TestLockIsRemovedAfterUploadTimeout(t *testing.T) {
	s := connectToHandler(t, func(http.ResponseWriter, *http.Request) {})
	var methods []string
	var err error
	s.client, err = minio.New(s.location.endpoint.Host,
		&minio.Options{Creds: s.creds, Region: "us-east-1", MaxRetries: 1,
			Transport: transportFunc(func(r *http.Request) (*http.Response, error) {
				methods = append(methods, r.Method)
				if r.Method == http.MethodPut {
					return nil, context.DeadlineExceeded
				}
				return &http.Response{StatusCode: http.StatusNoContent, Body: io.NopCloser(strings.NewReader(""))}, nil
			})})
	must(t, err)
	if _, err := acquireLock(t.Context(), s, lockLease); err == nil ||
		!slices.Equal(methods, []string{"PUT", "DELETE"}) {
		t.Errorf("got %v after the requests %q, want an error after PUT and DELETE", err, methods)
	}
}

type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }
