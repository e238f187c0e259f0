package s3storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/backup"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/s3test"
)

// fakeStore imitates a bucket of Tencent COS or Aliyun OSS. Like them, it refuses a bucket in the path, and a read of
// an archived object. Like OSS, it also refuses an upload that is signed in chunks.
type fakeStore struct {
	mu       sync.Mutex
	objects  map[string][]byte
	classes  map[string]string // by key; the default is STANDARD
	archived string            // the class whose objects cannot be read
}

func newFakeStore() *fakeStore {
	return &fakeStore{objects: map[string][]byte{}, classes: map[string]string{}}
}

func (f *fakeStore) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f.mu.Lock()
	defer f.mu.Unlock()

	fail := func(status int, code string) {
		w.WriteHeader(status)
		fmt.Fprintf(w, "<Error><Code>%s</Code></Error>", code)
	}
	key := strings.TrimPrefix(r.URL.Path, "/")
	content, exists := f.objects[key]

	switch {
	case !strings.HasPrefix(r.Host, s3test.Bucket+"."):
		fail(http.StatusForbidden, "PathStyleDomainForbidden")
	case strings.Count(r.Host, s3test.Bucket) > 1:
		fail(http.StatusNotFound, "NoSuchBucket")
	case strings.HasPrefix(r.Header.Get("X-Amz-Content-Sha256"), "STREAMING-"):
		fail(http.StatusBadRequest, "InvalidArgument")
	case key == "":
		f.list(w, r.FormValue("prefix"))
	case r.Method == http.MethodPut:
		f.objects[key], _ = io.ReadAll(r.Body)
		delete(f.classes, key)
	case r.Method == http.MethodDelete:
		delete(f.objects, key)
		w.WriteHeader(http.StatusNoContent)
	case !exists:
		fail(http.StatusNotFound, "NoSuchKey")
	case f.class(key) == f.archived:
		fail(http.StatusForbidden, "InvalidObjectState")
	default:
		http.ServeContent(w, r, "", time.Now(), strings.NewReader(string(content)))
	}
}

func (f *fakeStore) class(key string) string { return cmp.Or(f.classes[key], "STANDARD") }

func (f *fakeStore) list(w io.Writer, prefix string) {
	fmt.Fprint(w, "<ListBucketResult>")
	for _, key := range slices.Sorted(maps.Keys(f.objects)) {
		if strings.HasPrefix(key, prefix) {
			fmt.Fprintf(w, "<Contents><Key>%s</Key><Size>%d</Size><StorageClass>%s</StorageClass></Contents>",
				key, len(f.objects[key]), f.class(key))
		}
	}
	fmt.Fprint(w, "</ListBucketResult>")
}

// transition moves the data block with the given content to a class, as a lifecycle rule does.
func (f *fakeStore) transition(content, class string, isArchive bool) {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.classes[blockKey(content)] = class
	if isArchive {
		f.archived = class
	}
}

func blockKey(content string) string {
	digest := backup.DigestOf([]byte(content)).String()
	return backup.BlocksDir + "/" + digest[:2] + "/" + digest
}

// setUpAWS leaves only credentials, a region, and the given pairs of names and values in the environment.
func setUpAWS(t *testing.T, env ...string) {
	s3test.Isolate(t)
	env = append([]string{
		"AWS_ENDPOINT_URL", "", "AWS_REGION", "eu-west-1", "AWS_ACCESS_KEY_ID", "id", "AWS_SECRET_ACCESS_KEY", "secret",
	}, env...)
	for pair := range slices.Chunk(env, 2) {
		t.Setenv(pair[0], pair[1])
	}
}

// connectLocally returns a storage whose requests all reach handler, whatever their host and scheme are.
func connectLocally(t *testing.T, bucket string, handler http.Handler) *storage {
	t.Helper()
	server := httptest.NewServer(handler)
	t.Cleanup(server.Close)

	location, err := ParseLocation("s3://"+bucket, "")
	must(t, err)
	s, err := connect(t.Context(), location, time.Minute)
	must(t, err)
	t.Cleanup(s.transport.CloseIdleConnections)

	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server.Listener.Addr().String())
	}
	s.transport.Proxy = nil
	s.transport.DialContext = dial
	s.transport.DialTLSContext = dial
	return s
}

func openFakeStore(t *testing.T, store *fakeStore) *backup.Repository {
	t.Helper()
	s := connectLocally(t, s3test.Bucket, store)

	var err error
	s.lock, err = acquireLock(t.Context(), s, lockLease)
	must(t, err)
	repo, err := backup.NewRepository(s, s.location.String())
	must(t, err)
	t.Cleanup(func() { must(t, repo.Close()) })
	return repo
}

// commitBackup creates a backup that has a data block for each of the contents.
func commitBackup(t *testing.T, repo *backup.Repository, contents ...string) *backup.Manifest {
	t.Helper()
	m := &backup.Manifest{Name: backup.NameAt(time.Unix(1, 0)), ClusterID: "a", Shards: make([]backup.Shard, 1)}
	w := repo.NewShardWriter(&m.Shards[0])
	for _, content := range contents {
		block := backup.Block{Digest: backup.DigestOf([]byte(content)), Bytes: len(content), LastKey: []byte(content)}
		must(t, w.Add(t.Context(), block, []byte(content)))
	}
	must(t, w.Flush(t.Context()))
	must(t, repo.Commit(t.Context(), m))
	return m
}

func TestBackupReachesStoresThatNeedBucketInHost(t *testing.T) {
	for _, c := range []struct{ name, endpoint, style string }{
		{name: "COS", endpoint: "https://cos.ap-guangzhou.myqcloud.com"},
		{name: "COS with bucket", endpoint: "https://backups.cos.ap-guangzhou.myqcloud.com"},
		{name: "internal COS", endpoint: "https://cos-internal.ap-guangzhou.tencentcos.cn"},
		{name: "OSS", endpoint: "https://oss-cn-hangzhou.aliyuncs.com"},
		{name: "OSS without TLS", endpoint: "http://oss-cn-hangzhou-internal.aliyuncs.com"},
		{name: "other", endpoint: "https://store.example", style: "virtual"},
	} {
		t.Run(c.name, func(t *testing.T) {
			setUpAWS(t, "AWS_ENDPOINT_URL", c.endpoint, AddressingStyleEnv, c.style)
			repo := openFakeStore(t, newFakeStore())
			m, err := repo.Load(t.Context(), commitBackup(t, repo, "a", "b").Name)
			must(t, err)

			var got string
			must(t, repo.ReadEach(t.Context(), &m.Shards[0], func(_ *backup.Block, content []byte) error {
				got += string(content)
				return nil
			}))
			if got != "ab" {
				t.Errorf("the backup has %q, want ab", got)
			}
		})
	}
}

func TestRequestsGoToConfiguredHost(t *testing.T) {
	const endpoint, fips, dualStack = "AWS_ENDPOINT_URL", "AWS_USE_FIPS_ENDPOINT", "AWS_USE_DUALSTACK_ENDPOINT"
	profile := testenv.WriteFile(t, "config", "[default]\nuse_fips_endpoint = true\nuse_dualstack_endpoint = true\n")

	for _, c := range []struct {
		bucket string
		env    []string
		want   string
	}{
		{"abc", nil, "abc.s3.eu-west-1.amazonaws.com/x"},
		{"abc", []string{dualStack, "true"}, "abc.s3.dualstack.eu-west-1.amazonaws.com/x"},
		{"abc", []string{fips, "true", "AWS_REGION", "us-east-2"}, "abc.s3-fips.us-east-2.amazonaws.com/x"},
		{
			"abc", []string{"AWS_CONFIG_FILE", profile, "AWS_REGION", "us-east-2"},
			"abc.s3-fips.dualstack.us-east-2.amazonaws.com/x",
		},
		{
			"abc", []string{"AWS_CONFIG_FILE", profile, fips, "false", dualStack, "false"},
			"abc.s3.eu-west-1.amazonaws.com/x",
		},
		{"abc", []string{endpoint, "https://s3.eu-west-1.amazonaws.com"}, "abc.s3.eu-west-1.amazonaws.com/x"},
		{"abc", []string{endpoint, "https://s3-accelerate.amazonaws.com"}, "abc.s3-accelerate.amazonaws.com/x"},
		{
			"abc", []string{endpoint, "https://s3.xx-new-1.amazonaws.com", "AWS_REGION", "xx-new-1"},
			"abc.s3.xx-new-1.amazonaws.com/x",
		},
		{"a.c", []string{endpoint, "https://s3.eu-west-1.amazonaws.com"}, "s3.eu-west-1.amazonaws.com/a.c/x"},
		{
			"a.c", []string{endpoint, "https://s3.dualstack.eu-west-1.amazonaws.com"},
			"s3.dualstack.eu-west-1.amazonaws.com/a.c/x",
		},
		{"abc", []string{AddressingStyleEnv, "path"}, "s3.eu-west-1.amazonaws.com/abc/x"},
		{"abc", []string{endpoint, "https://abc.example:9000"}, "abc.example:9000/abc/x"},
	} {
		t.Run(c.want, func(t *testing.T) {
			setUpAWS(t, c.env...)
			s := connectLocally(t, c.bucket, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				http.ServeContent(w, r, "", time.Now(), strings.NewReader(r.Host+r.URL.Path))
			}))
			if got, err := s.Read(t.Context(), "x", 1000); err != nil || string(got) != c.want {
				t.Errorf("%q: the request went to %s, with the error %v", c.env, got, err)
			}
		})
	}
}

func TestInvalidAddressSettings(t *testing.T) {
	for want, env := range map[string][]string{
		"want virtual or path": {AddressingStyleEnv, "dns"},
		"requires AWS_REGION":  {"AWS_USE_FIPS_ENDPOINT", "true", "AWS_REGION", ""},
	} {
		setUpAWS(t, env...)
		_, err := connect(t.Context(), Location{}, time.Minute)
		wantError(t, err, want)
	}
}

func TestBackupDoesNotReuseArchivedOrExpiredBlock(t *testing.T) {
	setUpAWS(t, "AWS_ENDPOINT_URL", "https://store.example", AddressingStyleEnv, "virtual")
	store := newFakeStore()
	repo := openFakeStore(t, store)
	next := *commitBackup(t, repo, "a", "b", "c")
	next.Name = backup.NameAt(time.Unix(2, 0))

	// Google's class of this name can be read at once, and an archived block matters only if a backup needs it.
	_, _, err := repo.Put(t.Context(), []byte("unused"))
	must(t, err)
	store.transition("a", "ARCHIVE", false)
	store.transition("unused", "GLACIER", true)
	must(t, repo.CheckStored(t.Context(), &next))

	store.transition("b", "GLACIER", true)
	err = repo.Commit(t.Context(), &next)
	if !errors.Is(err, errArchived) || backup.IsDamage(err) {
		t.Fatalf("Commit with an archived block: got %v, want errArchived, which is not damage", err)
	}
	wantError(t, err, blockKey("b"))
	if _, err := repo.Prune(t.Context(), 1); !errors.Is(err, errArchived) {
		t.Errorf("Prune with an archived block: got %v, want errArchived", err)
	}

	store.transition("b", "STANDARD", false)
	must(t, repo.Commit(t.Context(), &next))

	must(t, connectLocally(t, s3test.Bucket, store).removeObject(t.Context(), blockKey("c")))
	next.Name = backup.NameAt(time.Unix(3, 0))
	if err := repo.Commit(t.Context(), &next); !backup.IsDamage(err) {
		t.Errorf("Commit with an expired block: got %v, want damage", err)
	}
}
