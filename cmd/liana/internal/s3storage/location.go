package s3storage

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"strings"

	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// Location identifies a prefix in a bucket and the server that stores it.
type Location struct {
	endpoint *url.URL
	bucket   string
	prefix   string // empty, or ends with a slash
}

// String returns the location as s3://bucket/prefix/.
func (l Location) String() string { return "s3://" + l.bucket + "/" + l.prefix }

// IsURL reports whether text is meant as an S3 URL. One slash is enough, so that ParseLocation can
// reject a URL that a script has cleaned like a path.
func IsURL(text string) bool { return strings.HasPrefix(strings.ToLower(text), "s3:/") }

// ParseLocation parses s3://bucket or s3://bucket/prefix. If endpoint is empty, the server is
// $AWS_ENDPOINT_URL_S3, $AWS_ENDPOINT_URL or Amazon S3. Errors do not quote the input, because a
// URL can contain credentials.
func ParseLocation(text, endpoint string) (Location, error) {
	if strings.ContainsAny(text, "@?#") {
		return Location{}, errors.New("an S3 URL must not contain @, ? or #; " +
			"set credentials with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and the server with --s3-endpoint")
	}
	rest, ok := strings.CutPrefix(text, "s3://")
	bucket, prefix, _ := strings.Cut(rest, "/")
	if !ok || s3utils.CheckValidBucketName(bucket) != nil || strings.Contains(bucket, ":") {
		return Location{}, errors.New("invalid S3 URL: want s3://BUCKET/PREFIX with a bucket name of 3 to 63 letters, digits, dots and hyphens")
	}
	if prefix != "" {
		prefix = strings.TrimSuffix(prefix, "/")
		if prefix == "." || !fs.ValidPath(prefix) {
			return Location{}, errors.New(`invalid S3 URL: the prefix must be UTF-8 and must not have empty, "." or ".." elements`)
		}
		prefix += "/"
	}
	server, err := findEndpoint(endpoint)
	return Location{endpoint: server, bucket: bucket, prefix: prefix}, err
}

func findEndpoint(flag string) (*url.URL, error) {
	for _, source := range []struct{ name, value string }{
		{"--s3-endpoint", flag},
		{"AWS_ENDPOINT_URL_S3", os.Getenv("AWS_ENDPOINT_URL_S3")},
		{"AWS_ENDPOINT_URL", os.Getenv("AWS_ENDPOINT_URL")},
	} {
		if source.value == "" {
			continue
		}
		u, err := url.Parse(strings.TrimSuffix(source.value, "/"))
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || u.String() != u.Scheme+"://"+u.Host {
			return nil, fmt.Errorf("%s: want https://HOST[:PORT] or http://HOST[:PORT], without credentials or a path", source.name)
		}
		return u, nil
	}
	// minio-go replaces this global host name with the endpoint of the bucket's region.
	return &url.URL{Scheme: "https", Host: "s3.amazonaws.com"}, nil
}
