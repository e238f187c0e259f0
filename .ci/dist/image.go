package main

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// userID is the user and group of the image. The chart's podSecurityContext has the same ID.
const userID = 65532

// writeImages writes an image for each Linux platform.
func (r *release) writeImages() error {
	for _, p := range r.platforms {
		if !p.hasImage() {
			continue
		}
		image, err := r.image(p)
		if err != nil {
			return err
		}
		if err := r.saveImage(p, image); err != nil {
			return err
		}
	}
	return nil
}

// image returns an image with one layer and no base image.
func (r *release) image(p platform) (v1.Image, error) {
	files, err := r.imageFiles(p)
	if err != nil {
		return nil, err
	}

	layerFile := filepath.Join(r.work, p.String(), "layer.tar.gz")
	if err := r.writeTar(layerFile, files); err != nil {
		return nil, err
	}
	layer, err := tarball.LayerFromFile(layerFile, tarball.WithMediaType(types.OCILayer))
	if err != nil {
		return nil, err
	}

	created := v1.Time{Time: r.time}
	image := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	image, err = mutate.ConfigFile(image, &v1.ConfigFile{
		OS:           p.os,
		Architecture: p.arch,
		Created:      created,
		RootFS:       v1.RootFS{Type: "layers"},
		Config:       r.imageConfig(),
	})
	if err != nil {
		return nil, err
	}

	return mutate.Append(image, mutate.Addendum{Layer: layer, History: v1.History{Created: created}})
}

func (r *release) imageConfig() v1.Config {
	return v1.Config{
		// Kubernetes can verify runAsNonRoot only for a numeric user.
		User:         fmt.Sprintf("%d:%d", userID, userID),
		Entrypoint:   []string{"/bin/lianad"},
		Cmd:          []string{"start", "--data-dir", "/data"},
		Env:          []string{"PATH=/bin", "HOME=/home/liana"},
		WorkingDir:   "/home/liana", // Imports save their progress in the working directory.
		Volumes:      map[string]struct{}{"/data": {}},
		ExposedPorts: map[string]struct{}{"7400/tcp": {}, "7401/tcp": {}, "7402/tcp": {}, "7403/tcp": {}},
		Labels: map[string]string{
			"org.opencontainers.image.title":    "Liana",
			"org.opencontainers.image.version":  string(r.version),
			"org.opencontainers.image.revision": r.commit,
			"org.opencontainers.image.created":  r.time.Format(time.RFC3339),
			"org.opencontainers.image.licenses": "Apache-2.0",
		},
	}
}

func (r *release) imageFiles(p platform) ([]entry, error) {
	programs, err := readTree(r.binDir(p), "bin")
	if err != nil {
		return nil, err
	}
	licenses, err := readTree(r.licenseDir(p), "licenses")
	if err != nil {
		return nil, err
	}

	var files []entry
	for _, dir := range []string{"bin/", "etc/", "etc/ssl/", "etc/ssl/certs/", "home/", "licenses/"} {
		files = append(files, entry{name: dir, mode: 0o755})
	}

	return slices.Concat(files, programs, licenses, []entry{
		{name: "data/", mode: 0o755, owner: userID},
		{name: "home/liana/", mode: 0o755, owner: userID},
		{name: "tmp/", mode: 0o1777},
		{name: "etc/passwd", mode: 0o644, data: fmt.Appendf(nil, "liana:x:%d:%[1]d::/home/liana:\n", userID)},
		{name: "etc/group", mode: 0o644, data: fmt.Appendf(nil, "liana:x:%d:\n", userID)},
		{name: "etc/ssl/certs/ca-certificates.crt", mode: 0o644, data: rootCertificates()},
	}), nil
}

// rootCertificates returns Mozilla's root certificates, at the version in go.mod. It omits those that
// Mozilla trusts only with constraints, because a PEM file cannot express constraints.
func rootCertificates() (text []byte) {
	for root := range bundle.Roots() {
		if root.Constraint == nil {
			text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})...)
		}
	}
	return text
}

// saveImage writes an archive of an OCI image layout, with the tags liana:VERSION and liana:latest.
// Like the output of "docker save", the archive also has a manifest.json, which "docker load" needs
// unless Docker stores its images in containerd.
func (r *release) saveImage(p platform, image v1.Image) error {
	dir, err := layout.Write(filepath.Join(r.work, p.String(), "layout"), empty.Index)
	if err != nil {
		return err
	}

	manifest, err := image.Manifest()
	if err != nil {
		return err
	}
	blob := func(d v1.Descriptor) string { return path.Join("blobs", d.Digest.Algorithm, d.Digest.Hex) }
	docker := tarball.Descriptor{Config: blob(manifest.Config), Layers: []string{blob(manifest.Layers[0])}}

	for _, tag := range []string{string(r.version), "latest"} {
		docker.RepoTags = append(docker.RepoTags, "liana:"+tag)
		names := layout.WithAnnotations(map[string]string{
			"org.opencontainers.image.ref.name": tag,
			"io.containerd.image.name":          "docker.io/library/liana:" + tag,
		})
		target := layout.WithPlatform(v1.Platform{OS: p.os, Architecture: p.arch})
		if err := dir.AppendImage(image, names, target); err != nil {
			return err
		}
	}

	dockerJSON, err := json.Marshal(tarball.Manifest{docker})
	if err != nil {
		return err
	}

	entries, err := readTree(string(dir), "")
	if err != nil {
		return err
	}
	entries = append(entries, entry{name: "manifest.json", mode: 0o644, data: dockerJSON})
	return r.writeTar(filepath.Join(r.out, r.name(p)+".oci.tar"), entries)
}
