package s3storage

import (
	"crypto/sha1"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/s3test"
)

// serveRoles imitates STS, single sign-on, the container credentials endpoint and the instance
// metadata service.
func serveRoles(w http.ResponseWriter, r *http.Request) {
	const role = `{"Code": "Success", "AccessKeyId": %q, "SecretAccessKey": "s", "Token": "t", "Expiration": "2999-01-01T00:00:00Z"}`
	switch {
	case r.FormValue("WebIdentityToken") == "jwt":
		fmt.Fprint(w, `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/">
			<AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>web</AccessKeyId><SecretAccessKey>s</SecretAccessKey>
			<SessionToken>t</SessionToken><Expiration>2999-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult>
			</AssumeRoleWithWebIdentityResponse>`)
	case r.FormValue("Action") == "AssumeRole":
		fmt.Fprint(w, `<AssumeRoleResponse><AssumeRoleResult><Credentials><AccessKeyId>assumed</AccessKeyId>
			<SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>2999-01-01T00:00:00Z</Expiration>
			</Credentials></AssumeRoleResult></AssumeRoleResponse>`)
	case r.URL.Path == "/federation/credentials":
		fmt.Fprint(w,
			`{"roleCredentials": {"accessKeyId": "sso", "secretAccessKey": "s", "sessionToken": "t", "expiration": 32000000000000}}`)
	case r.URL.Path == "/container":
		fmt.Fprintf(w, role, "container"+r.Header.Get("Authorization"))
	case r.URL.Path == "/latest/api/token":
		w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "300")
		fmt.Fprint(w, "token")
	case r.URL.Path == "/latest/meta-data/iam/security-credentials/":
		fmt.Fprint(w, "role")
	case r.URL.Path == "/latest/meta-data/iam/security-credentials/role":
		fmt.Fprintf(w, role, "instance")
	default:
		http.NotFound(w, r)
	}
}

// logInWithSSO stores a token like "aws sso login" does.
func logInWithSSO(t *testing.T, startURL string) {
	t.Setenv("HOME", t.TempDir())
	dir := filepath.Join(os.Getenv("HOME"), ".aws", "sso", "cache")
	must(t, os.MkdirAll(dir, 0o700))
	must(t, os.WriteFile(filepath.Join(dir, fmt.Sprintf("%x.json", sha1.Sum([]byte(startURL)))),
		[]byte(`{"accessToken": "t", "expiresAt": "2999-01-01T00:00:00Z"}`), 0o600))
}

// Each step configures a source that takes precedence over all earlier ones.
func TestCredentialPrecedence(t *testing.T) {
	s3test.Isolate(t)
	server := httptest.NewServer(http.HandlerFunc(serveRoles))
	defer server.Close()
	const other = "[other]\naws_access_key_id = other\naws_secret_access_key = s\n"
	process := testenv.WriteFile(t, "process.json", `{"Version": 1, "AccessKeyId": "process", "SecretAccessKey": "s"}`)
	profiles := other + "[default]\naws_access_key_id = default\naws_secret_access_key = s\n"
	config := testenv.WriteFile(t, "config", `
[profile process]
credential_process = cat `+process+`
[profile assumed]
role_arn = arn:aws:iam::123456789012:role/backup
source_profile = other
[profile sso]
sso_start_url = https://sso.example/start
sso_region = eu-west-1
sso_account_id = 123456789012
sso_role_name = backup
`)
	logInWithSSO(t, "https://sso.example/start")
	t.Setenv("AWS_ENDPOINT_URL_STS", server.URL)
	t.Setenv("AWS_ENDPOINT_URL_SSO", server.URL)
	for _, step := range []struct {
		want string
		env  []string
	}{
		{"instance", []string{"AWS_EC2_METADATA_SERVICE_ENDPOINT", server.URL, "AWS_EC2_METADATA_DISABLED", ""}},
		{"instance", []string{"AWS_SHARED_CREDENTIALS_FILE", testenv.WriteFile(t, "credentials", other)}},
		{"container", []string{"AWS_CONTAINER_CREDENTIALS_FULL_URI", server.URL + "/container"}},
		{"container-pod", []string{"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", testenv.WriteFile(t, "token", "-pod")}},
		{"default", []string{"AWS_SHARED_CREDENTIALS_FILE", testenv.WriteFile(t, "credentials", profiles)}},
		{"other", []string{"AWS_PROFILE", "other"}},
		{"process", []string{"AWS_PROFILE", "process", "AWS_CONFIG_FILE", config}},
		{"assumed", []string{"AWS_PROFILE", "assumed"}},
		{"sso", []string{"AWS_PROFILE", "sso"}},
		{
			"web", []string{
				"AWS_WEB_IDENTITY_TOKEN_FILE", testenv.WriteFile(t, "token", "jwt"), "AWS_ROLE_ARN",
				"arn:aws:iam::123456789012:role/web",
			},
		},
		{"env", []string{"AWS_ACCESS_KEY_ID", "env", "AWS_SECRET_ACCESS_KEY", "s"}},
	} {
		for i := 0; i < len(step.env); i += 2 {
			t.Setenv(step.env[i], step.env[i+1])
		}
		s, err := connect(t.Context(), Location{}, time.Minute)
		if err != nil {
			t.Fatalf("%s: %v", step.want, err)
		}
		if v, err := s.creds.GetWithContext(nil); err != nil || v.AccessKeyID != step.want {
			t.Errorf("access key = %q, %v; want %q", v.AccessKeyID, err, step.want)
		}
	}
}

func TestMisconfiguredCredentialsAreReported(t *testing.T) {
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	for _, c := range []struct{ name, value, want string }{
		{"AWS_REGION", "eu-west-1", "set AWS_PROFILE, or attach a role"},
		{"AWS_SECRET_ACCESS_KEY", "hunter2", "must be set together"},
		{"AWS_PROFILE", "typo", "profile, typo"},
		{
			"AWS_SHARED_CREDENTIALS_FILE",
			testenv.WriteFile(t, "credentials", "[default]\naws_secret_access_key hunter2\n"), "AWS credentials",
		},
		{
			"AWS_CONFIG_FILE", testenv.WriteFile(t, "config", "[default]\ncredential_process = echo hunter2\n"),
			"credential_process",
		},
		{"AWS_WEB_IDENTITY_TOKEN_FILE", testenv.WriteFile(t, "token", "hunter2"), "role ARN"},
		{"AWS_CONTAINER_CREDENTIALS_FULL_URI", server.URL, "AWS credentials"},
		{"AWS_ENDPOINT_URL_S3", "http://id:hunter2@host", "without credentials"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s3test.Isolate(t)
			t.Setenv(c.name, c.value)
			_, err := connect(t.Context(), Location{}, time.Minute)
			if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("got %v, want an error with %q and without the secret", err, c.want)
			}
		})
	}
}

func TestProfileSetsRegionAndCertificateAuthority(t *testing.T) {
	s3test.Isolate(t)
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Last-Modified", "Thu, 17 Dec 2026 06:01:02 GMT")
		fmt.Fprint(w, r.Header.Get("Authorization"))
	}))
	t.Cleanup(server.Close)
	bundle := testenv.WriteFile(t, "ca.pem",
		string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})))
	t.Setenv("AWS_ENDPOINT_URL", server.URL)
	t.Setenv("AWS_CONFIG_FILE", testenv.WriteFile(t, "config",
		"[default]\naws_access_key_id = id\naws_secret_access_key = s\nregion = eu-north-1\nca_bundle = "+bundle))
	got, err := connectTo(t, "").Read(t.Context(), "x", 1000)
	if err != nil || !strings.Contains(string(got), "/eu-north-1/s3/") {
		t.Errorf("Authorization = %q, %v; want a signature for eu-north-1", got, err)
	}
}
