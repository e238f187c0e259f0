package main

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// isolateImageTools keeps Buildah and Skopeo from the network and from the machine's caches, and
// replaces the Dockerfile's base image with one that has only BusyBox and the root certificates.
func isolateImageTools(t *testing.T) {
	const wrapper = `#!/bin/sh
exec unshare --net --mount sh -ec 'mount -t tmpfs tmpfs /var/lib; mount -t tmpfs tmpfs /run; exec "$@"' - %s "$@"
`
	bin := t.TempDir()
	for _, name := range []string{"buildah", "skopeo"} {
		program, err := exec.LookPath(name)
		must(t, err)
		must(t, os.WriteFile(filepath.Join(bin, name), fmt.Appendf(nil, wrapper, program), 0o755))
	}
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))

	// Buildah derives a name from the directory, so that must be in lowercase.
	dir, err := os.MkdirTemp("", "liana-base-")
	must(t, err)
	t.Cleanup(func() { must(t, os.RemoveAll(dir)) })
	shell(t, dir, `
		install -D "$(command -v busybox)" root/bin/busybox
		chroot root /bin/busybox --install -s /bin
		cp --parents /etc/ssl/certs/ca-certificates.crt root
		tar -C root -cf root.tar .
		skopeo copy tarball:root.tar oci:base`)
	t.Setenv("GO_IMAGE", "oci:"+filepath.Join(dir, "base"))
}

// unpackImage returns a directory with the files of the image for an architecture.
func unpackImage(t *testing.T, image, arch string) string {
	config := mustRun(t, "", nil, "skopeo", "--override-arch", arch, "inspect", "--config", image)
	requireText(t, "the configuration", config, `"architecture": "`+arch+`"`, `"User": "65532:65532"`, "/bin/lianad")

	blobs, root := t.TempDir(), t.TempDir()
	mustRun(t, "", nil, "skopeo", "--override-arch", arch, "copy", image, "dir:"+blobs)
	var manifest struct{ Layers []struct{ Digest string } }
	must(t, json.Unmarshal([]byte(readFile(t, blobs, "manifest.json")), &manifest))
	for _, layer := range manifest.Layers {
		mustRun(t, root, nil, "tar", "-xf", filepath.Join(blobs, strings.TrimPrefix(layer.Digest, "sha256:")))
	}

	requireText(t, "the owners and modes", shell(t, root, "stat -c '%n %u %a' data tmp"), "data 65532 ", "tmp 0 1777")
	requireText(t, "the root certificates", readFile(t, root, "etc/ssl/certs/ca-certificates.crt"), "CERTIFICATE")
	return root
}

// TestRehearsalOfTwoArchitectures uses text files as the programs, because cross-compiling takes minutes.
func TestRehearsalOfTwoArchitectures(t *testing.T) {
	requireLong(t)
	isolateImageTools(t)

	platforms := []platform{{"linux", "amd64"}, {"linux", "arm64"}}
	build := func() string {
		r := &release{
			version: testVersion, time: time.Unix(1e9, 0), platforms: platforms,
			src: "../..", work: t.TempDir(), out: t.TempDir(),
		}
		for _, p := range platforms {
			writeFile(t, filepath.Join(r.binDir(p), "lianad"), p.arch)
			must(t, r.copyLicense(r.licenseDir(p)))
		}
		must(t, r.buildImage())
		return filepath.Join(r.out, "liana-"+testVersion+".oci.tar")
	}

	archive := build()
	for _, p := range platforms {
		requireText(t, "lianad", readFile(t, unpackImage(t, "oci-archive:"+archive, p.arch), "bin/lianad"), p.arch)
	}
	if readFile(t, archive) != readFile(t, build()) {
		t.Error("two builds of the image differ")
	}
}
