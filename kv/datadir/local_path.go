package datadir

import (
	"fmt"
	"regexp"
)

// urlPrefix matches a URL scheme (RFC 3986, section 3.1). One slash is enough, because path
// cleaning in scripts turns "s3://" into "s3:/". The scheme must have at least two characters, so
// that Windows drives such as C:/ do not match.
var urlPrefix = regexp.MustCompile(`^([A-Za-z][A-Za-z0-9+.-]+):/`)

// scpPrefix matches the user@host: prefix that scp and rsync accept.
var scpPrefix = regexp.MustCompile(`^[^/@]+@[^/:]+:`)

// CheckLocalPath returns an error if path looks like a URL or like user@host:path. "s3://bucket/x" is
// a valid relative path, so without this check, data would silently go to a local directory named
// "s3:". name identifies the argument or setting and prefixes the error message. The message includes
// no part of the path except the URL scheme, because a URL can contain credentials.
func CheckLocalPath(name, path string) error {
	if scpPrefix.MatchString(path) {
		return fmt.Errorf("%s: remote user@host: paths are not supported: "+
			"use a path on a local or mounted file system (prefix a local name with ./)", name)
	}
	match := urlPrefix.FindStringSubmatch(path)
	if match == nil {
		return nil
	}
	return fmt.Errorf("%s: %s:// URLs are not supported: use a path on a local or mounted file system", name, match[1])
}
