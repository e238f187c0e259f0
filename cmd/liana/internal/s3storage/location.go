package s3storage

import (
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"strings"

	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// Location identifies a prefix in a bucket and the server that stores it.
type Location struct {
	endpoint *url.URL // nil selects the server in the AWS configuration
	bucket   string
	prefix   string // empty, or ends with a slash
}

// String returns the location as s3://bucket/prefix/.
func (l Location) String() string { return "s3://" + l.bucket + "/" + l.prefix }

// IsURL reports whether text is meant as an S3 URL. One slash is enough, so that ParseLocation can
// reject a URL that a script has cleaned like a path.
func IsURL(text string) bool { return strings.HasPrefix(strings.ToLower(text), "s3:/") }

// ParseLocation parses s3://bucket or s3://bucket/prefix. If endpoint is empty, the AWS
// configuration selects the server. Errors do not quote the input, because a URL can contain
// credentials.
func ParseLocation(text, endpoint string) (Location, error) {
	if strings.ContainsAny(text, "@?#") {
		return Location{}, errors.New("an S3 URL must not contain @, ? or #; " +
			"set credentials with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and the server with --s3-endpoint")
	}

	rest, ok := strings.CutPrefix(text, "s3://")
	bucket, prefix, _ := strings.Cut(rest, "/")
	if !ok || s3utils.CheckValidBucketName(bucket) != nil || strings.Contains(bucket, ":") {
		return Location{}, errors.New("invalid S3 URL: want s3://BUCKET/PREFIX with a bucket name of 3 to 63 " +
			"letters, digits, dots and hyphens")
	}

	if prefix != "" {
		prefix = strings.TrimSuffix(prefix, "/")
		if prefix == "." || !fs.ValidPath(prefix) {
			return Location{},
				errors.New(`invalid S3 URL: the prefix must be UTF-8 and must not have empty, "." or ".." elements`)
		}
		prefix += "/"
	}

	location := Location{bucket: bucket, prefix: prefix}
	var err error
	if endpoint != "" {
		location.endpoint, err = parseEndpoint("--s3-endpoint", endpoint)
	}
	return location, err
}

// parseEndpoint parses the URL of a server. The setting names the source of the text.
func parseEndpoint(setting, text string) (*url.URL, error) {
	u, err := url.Parse(strings.TrimSuffix(text, "/"))
	if err != nil || !isOrigin(u) {
		return nil, fmt.Errorf("%s: want https://HOST[:PORT] or http://HOST[:PORT], without credentials or a path",
			setting)
	}
	return u, nil
}

// isOrigin reports whether u consists only of an HTTP or HTTPS scheme, a host and an optional port.
func isOrigin(u *url.URL) bool {
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.Host != "" && u.String() == u.Scheme+"://"+u.Host
}
