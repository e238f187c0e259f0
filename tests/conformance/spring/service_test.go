package spring

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"net/http"
	"net/http/cookiejar"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/lianadb/liana/kv/kvtest/polltest"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/freeport"
)

var poll = polltest.Poller{Interval: 100 * time.Millisecond, Timeout: 3 * time.Minute}

const exampleDir = "../../../examples/spring"

// patientFeed keeps the example from omitting the counts of a feed page during a failover or on a busy machine.
const patientFeed = "--likes.feed-timeout=10s"

// service is the running example.
type service struct {
	*testenv.Process
	url       string
	transport *http.Transport
}

// built returns the absolute path of a result of the example's build.
func built(t *testing.T, name string) string {
	path, err := filepath.Abs(filepath.Join(exampleDir, "target", name))
	must(t, err)
	if _, err := os.Stat(path); err != nil {
		t.Fatalf("%v: run examples/spring/scripts/check", err)
	}
	return path
}

// startService runs java with the arguments, and waits until the service reports that it is healthy.
func startService(t *testing.T, args ...string) *service {
	port := strconv.Itoa(freeport.Port())
	s := &service{url: "http://127.0.0.1:" + port, transport: &http.Transport{MaxIdleConnsPerHost: 64}}
	cmd := exec.Command(testenv.Program(t, "java"), slices.Concat(
		[]string{"-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"},
		args,
		[]string{"--server.port=" + port, "--logging.level.org.apache.kafka=warn"},
	)...)
	cmd.Dir = t.TempDir()
	s.Process = testenv.StartProcess(t, cmd)
	s.TailBytes = math.MaxInt // Java prints long stack traces.
	t.Cleanup(s.transport.CloseIdleConnections)
	poll.UntilSuccess(t, "the service is healthy", func() error {
		if !s.Running() {
			t.Fatal("the service has exited")
		}
		return s.user("").expect("GET", "/actuator/health", `{"components": {"liana": {"status": "UP"}}}`)
	})
	return s
}

// user is a browser with its own cookies. It does not retry failed requests.
type user struct {
	id, url string
	http.Client
}

func (s *service) user(id string) *user {
	jar, _ := cookiejar.New(nil)
	return &user{id, s.url, http.Client{Transport: s.transport, Jar: jar, Timeout: time.Minute}}
}

func (u *user) send(method, path string) (*http.Response, []byte, error) {
	req, err := http.NewRequest(method, u.url+path, nil)
	if err != nil {
		return nil, nil, err
	}
	if u.id != "" {
		req.Header.Set("X-User", u.id)
	}
	resp, err := u.Do(req)
	if err != nil {
		return nil, nil, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return resp, body, err
}

// get decodes the body of a successful response into result.
func (u *user) get(path string, result any) error {
	resp, body, err := u.send("GET", path)
	if err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("user %s: GET %s: got %s: %s", u.id, path, resp.Status, body)
	}
	return json.Unmarshal(body, result)
}

// expect checks that a request succeeds and that its response contains the JSON value want. The status
// 202 reports a durable write and has no body.
func (u *user) expect(method, path, want string) error {
	resp, body, err := u.send(method, path)
	if err != nil {
		return err
	}
	if resp.StatusCode == http.StatusAccepted && method != "GET" {
		return nil
	}
	var got, wanted any
	if err := json.Unmarshal([]byte(want), &wanted); err != nil {
		return err
	}
	if resp.StatusCode != http.StatusOK || json.Unmarshal(body, &got) != nil || !contains(got, wanted) {
		return fmt.Errorf("user %s: %s %s: got %s: %s, want %s", u.id, method, path, resp.Status, body, want)
	}
	return nil
}

// contains reports whether two JSON values are equal, except that the objects in got may have more
// fields. An empty object matches only itself.
func contains(got, want any) bool {
	switch want := want.(type) {
	case map[string]any:
		fields, ok := got.(map[string]any)
		for name, value := range want {
			ok = ok && contains(fields[name], value)
		}
		return ok && (len(want) > 0 || len(fields) == 0)
	case []any:
		items, ok := got.([]any)
		ok = ok && len(items) == len(want)
		for i, item := range want {
			ok = ok && contains(items[i], item)
		}
		return ok
	}
	return reflect.DeepEqual(got, want)
}

// step is a request and a JSON value that its response must contain.
type step struct{ method, path, want string }

func (u *user) run(steps ...step) error {
	for _, s := range steps {
		if err := u.expect(s.method, s.path, s.want); err != nil {
			return err
		}
	}
	return nil
}

// like identifies a like and its notification.
type like struct{ User, Note string }

// notifications reads all pages of the user's notifications.
func (u *user) notifications() ([]like, error) {
	var all []like
	for query := ""; ; {
		var page []struct {
			ID int64
			like
		}
		if err := u.get("/me/notifications"+query, &page); err != nil || len(page) == 0 {
			return all, err
		}
		for _, n := range page {
			all = append(all, n.like)
			query = fmt.Sprint("?before=", n.ID)
		}
	}
}
