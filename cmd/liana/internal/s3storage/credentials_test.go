package s3storage

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/s3test"
)

// serveRoles imitates STS, the container credentials endpoint and the instance metadata service.
func serveRoles(w http.ResponseWriter, r *http.Request) {
	const role = `{"Code": "Success", "AccessKeyId": %q, "SecretAccessKey": "s", "Token": "t", "Expiration": "2999-01-01T00:00:00Z"}`
	switch {
	case r.FormValue("WebIdentityToken") == "jwt":
		fmt.Fprint(w, `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/">
			<AssumeRoleWithWebIdentityResult><Credentials><AccessKeyId>web</AccessKeyId><SecretAccessKey>s</SecretAccessKey>
			<Expiration>2999-01-01T00:00:00Z</Expiration></Credentials></AssumeRoleWithWebIdentityResult>
			</AssumeRoleWithWebIdentityResponse>`)
	case r.URL.Path == "/container":
		fmt.Fprintf(w, role, "container"+r.Header.Get("Authorization"))
	case r.URL.Path == "/latest/api/token":
		fmt.Fprint(w, "token")
	case r.URL.Path == "/latest/meta-data/iam/security-credentials/":
		fmt.Fprint(w, "role")
	case r.URL.Path == "/latest/meta-data/iam/security-credentials/role":
		fmt.Fprintf(w, role, "instance")
	default:
		http.NotFound(w, r)
	}
}

// Each step configures a source that takes precedence over all earlier ones.
func TestCredentialPrecedence(t *testing.T) {
	s3test.Isolate(t)
	server := httptest.NewServer(http.HandlerFunc(serveRoles))
	defer server.Close()
	const other = "[other]\naws_access_key_id = other\naws_secret_access_key = s\n"
	process := testenv.WriteFile(t, "process.json", `{"Version": 1, "AccessKeyId": "process", "SecretAccessKey": "s"}`)
	profiles := other + "[default]\naws_access_key_id = default\naws_secret_access_key = s\n[process]\ncredential_process = cat " + process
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
		{"process", []string{"AWS_PROFILE", "process"}},
		{"web", []string{"AWS_WEB_IDENTITY_TOKEN_FILE", testenv.WriteFile(t, "token", "jwt"), "AWS_ENDPOINT_URL_STS", server.URL}},
		{"env", []string{"AWS_ACCESS_KEY_ID", "env", "AWS_SECRET_ACCESS_KEY", "s"}},
	} {
		for i := 0; i < len(step.env); i += 2 {
			t.Setenv(step.env[i], step.env[i+1])
		}
		creds, err := findCredentials()
		if err != nil {
			t.Fatalf("%s: %v", step.want, err)
		}
		if v, err := creds.GetWithContext(nil); err != nil || v.AccessKeyID != step.want {
			t.Errorf("access key = %q, %v; want %q", v.AccessKeyID, err, step.want)
		}
	}
}

func TestMisconfiguredCredentialsAreReported(t *testing.T) {
	for _, c := range []struct{ name, value, want string }{
		{"AWS_REGION", "eu-west-1", "no AWS credentials found"},
		{"AWS_EC2_METADATA_DISABLED", "", "instance metadata request failed"},
		{"AWS_SECRET_ACCESS_KEY", "hunter2", "must be set together"},
		{"AWS_PROFILE", "typo", `profile "typo" needs`},
		{"AWS_SHARED_CREDENTIALS_FILE", testenv.WriteFile(t, "credentials", "[default]\naws_secret_access_key hunter2\n"), "syntax"},
		{"AWS_WEB_IDENTITY_TOKEN_FILE", testenv.WriteFile(t, "token", "hunter2"), "web identity"},
		{"AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:1/", "container"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s3test.Isolate(t)
			t.Setenv(c.name, c.value)
			if _, err := findCredentials(); err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("got %v, want an error with %q and without the secret", err, c.want)
			}
		})
	}
}
