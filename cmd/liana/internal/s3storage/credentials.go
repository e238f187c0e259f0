package s3storage

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

const (
	// roleTimeout limits each request for temporary credentials.
	roleTimeout = 5 * time.Second

	noCredentials = "no AWS credentials found; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, set AWS_PROFILE, or attach a role"
)

// findCredentials returns the credentials of the first source that is configured, in the order of
// the AWS SDK for Go. It does not use credentials.Chain, which hides the error of a misconfigured
// source and continues with another identity or with anonymous access.
func findCredentials() (*credentials.Credentials, error) {
	id, secret := os.Getenv("AWS_ACCESS_KEY_ID"), os.Getenv("AWS_SECRET_ACCESS_KEY")
	switch {
	case id != "" && secret != "":
		return credentials.NewStaticV4(id, secret, os.Getenv("AWS_SESSION_TOKEN")), nil
	case id != "" || secret != "":
		return nil, errors.New("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY must be set together")
	case os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE") != "":
		return roleCredentials("cannot get AWS credentials for the web identity token", http.ProxyFromEnvironment,
			cmp.Or(os.Getenv("AWS_ENDPOINT_URL_STS"), os.Getenv("AWS_ENDPOINT_URL")))
	}
	if creds, err := profileCredentials(); creds != nil || err != nil {
		return creds, err
	}
	switch {
	case os.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") != "" || os.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI") != "":
		return roleCredentials("cannot get the AWS credentials of the container", nil, "")
	case strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "true"):
		return nil, errors.New(noCredentials)
	}
	return roleCredentials(noCredentials+" (instance metadata request failed)", nil,
		strings.TrimSuffix(os.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), "/"))
}

// profileCredentials reads the shared credentials file. It returns nil if no profile was requested
// and there are no default credentials.
func profileCredentials() (*credentials.Credentials, error) {
	creds := credentials.NewFileAWSCredentials("", "")
	v, err := creds.GetWithContext(nil)
	profile := os.Getenv("AWS_PROFILE")
	// The library has no error value for a missing profile or home directory.
	absent := err == nil || errors.Is(err, fs.ErrNotExist) ||
		strings.HasSuffix(err.Error(), "does not exist") || strings.HasSuffix(err.Error(), "is not defined")
	switch {
	case !absent:
		// A syntax error quotes the line, which may contain a secret.
		return nil, fmt.Errorf("cannot load AWS profile %q; check the permissions and syntax of the shared credentials file, "+
			"and its credential_process if it has one", cmp.Or(profile, "default"))
	case v.AccessKeyID != "" && v.SecretAccessKey != "" && v.Expiration.IsZero():
		// The library would read the file again for every request.
		return credentials.NewStaticV4(v.AccessKeyID, v.SecretAccessKey, v.SessionToken), nil
	case v.AccessKeyID != "" && v.SecretAccessKey != "":
		return creds, nil
	case profile != "" || v.AccessKeyID != "" || v.SecretAccessKey != "":
		return nil, fmt.Errorf("AWS profile %q needs aws_access_key_id and aws_secret_access_key, or credential_process, "+
			"in the shared credentials file", cmp.Or(profile, "default"))
	}
	return nil, nil
}

// roleCredentials fetches temporary credentials, which are renewed before they expire. The library
// selects web identity, the container or the instance from the environment. An empty endpoint
// selects the default for that source.
func roleCredentials(failure string, proxy func(*http.Request) (*url.URL, error), endpoint string) (*credentials.Credentials, error) {
	client := &http.Client{Timeout: roleTimeout, Transport: &http.Transport{Proxy: proxy, DisableKeepAlives: true}}
	creds := credentials.New(&credentials.IAM{Client: client, Endpoint: endpoint})
	v, err := creds.GetWithContext(nil)
	if err == nil && (v.AccessKeyID == "" || v.SecretAccessKey == "") {
		err = errors.New("the response contains no access key")
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", failure, err)
	}
	return creds, nil
}
