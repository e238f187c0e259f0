// Package localpath rejects URLs in arguments and settings that take a local path.
//
// "s3://bucket/x" is a valid relative path, so an export to it would silently go to a local
// directory named "s3:". Commands call Check while validating their arguments, before they create
// any files.
package localpath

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

// Check returns an error if path looks like a URL or like user@host:path. name identifies the
// argument or setting being checked and prefixes the error message. The message includes no part of
// the path except the URL scheme, because a URL can contain credentials.
func Check(name, path string) error {
	if scpPrefix.MatchString(path) {
		return fmt.Errorf("%s: remote user@host: paths are not supported: use a path on a local or mounted file system (prefix a local name with ./)", name)
	}
	match := urlPrefix.FindStringSubmatch(path)
	if match == nil {
		return nil
	}
	return fmt.Errorf("%s: %s:// URLs are not supported: use a path on a local or mounted file system", name, match[1])
}
