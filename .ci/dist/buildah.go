package main

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"time"
)

// buildImage builds the Dockerfile for each Linux platform, and writes one OCI archive with all of the
// images. They contain the same programs as the archives. It uses Buildah, which needs no daemon and can fix
// the times of files. The variable GO_IMAGE replaces the base image that supplies the root certificates.
func (r *release) buildImage() error {
	// Unlike Docker, Buildah has no default registry.
	registries := filepath.Join(r.work, "registries.conf")
	if err := os.WriteFile(registries, []byte(`unqualified-search-registries = ["docker.io"]`), 0o644); err != nil {
		return err
	}

	// This driver and this isolation also work inside a container.
	env := []string{"CONTAINERS_REGISTRIES_CONF=" + registries, "BUILDAH_ISOLATION=chroot"}
	store := filepath.Join(r.work, "images")
	buildah := func(args ...string) []string {
		command := []string{"buildah", "--storage-driver=vfs", "--root", store, "--runroot", store + ".run"}
		return append(command, args...)
	}

	timestamp := fmt.Sprintf("--timestamp=%d", r.time.Unix())
	build := buildah("build", timestamp, "--manifest=liana", "--build-arg=BUILDPLATFORM=linux/"+runtime.GOARCH,
		"--build-arg=VERSION="+string(r.version), "--build-arg=REVISION="+r.commit,
		"--label=org.opencontainers.image.created="+r.time.Format(time.RFC3339),
		"--label=org.opencontainers.image.source=https://"+serverModule)
	if base := os.Getenv("GO_IMAGE"); base != "" {
		build = append(build, "--build-arg=GO_IMAGE="+base)
	}

	for _, p := range r.platforms {
		if !p.hasImage() {
			continue
		}

		err := r.runAll(r.src, env,
			buildah("from", "--name=programs", "scratch"),
			buildah("config", "--os", p.os, "--arch", p.arch, "programs"),
			buildah("copy", "programs", r.binDir(p), "/bin"),
			buildah("copy", "programs", r.licenseDir(p), "/licenses"))
		if err != nil {
			return err
		}

		// The build gets the image's ID, because Buildah 1.28 looks up a name for the platform of the previous stage.
		programs, err := output(r.src, env, buildah("commit", "--rm", timestamp, "programs")...)
		if err != nil {
			return err
		}
		target := []string{"--platform=linux/" + p.arch, "--build-arg=PROGRAMS=" + programs, "."}
		if err := r.runAll(r.src, env, slices.Concat(build, target)); err != nil {
			return err
		}
	}

	archive := filepath.Join(r.out, fmt.Sprintf("liana-%s.oci.tar", r.version))
	layout := filepath.Join(r.work, "layout")
	err := r.runAll(r.src, env, buildah("manifest", "push", "--all", "--format=oci", "liana", "oci:"+layout))
	if err != nil {
		return err
	}

	// Buildah would record the current time in an archive.
	entries, err := readTree(layout, "")
	if err != nil {
		return err
	}
	return r.writeTar(archive, entries)
}
