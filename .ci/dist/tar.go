package main

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
)

// entry is a file in a tar archive, or a directory if its name ends with a slash.
type entry struct {
	name string
	mode int64
	data []byte
}

// readTree returns the contents of dir in lexical order, with prefix before each name. The entries
// belong to root, and only the executable bit of each file's mode is kept.
func readTree(dir, prefix string) (entries []entry, err error) {
	tree := os.DirFS(dir)
	err = fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if name == "." {
			return nil
		}

		info, err := d.Info()
		if err != nil {
			return err
		}

		e := entry{name: path.Join(prefix, name), mode: 0o644}
		if info.Mode()&0o100 != 0 {
			e.mode = 0o755
		}
		if d.IsDir() {
			e.name += "/"
		} else {
			e.data, err = fs.ReadFile(tree, name)
		}

		entries = append(entries, e)
		return err
	})
	return entries, err
}

// writeTar writes an archive whose entries have the time of the commit. It compresses the archive if
// the file's name ends with "gz".
func (r *release) writeTar(file string, entries []entry) (err error) {
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()

	var w io.Writer = f
	if strings.HasSuffix(file, "gz") {
		compressor := gzip.NewWriter(f)
		defer func() { err = errors.Join(err, compressor.Close()) }()
		w = compressor
	}

	archive := tar.NewWriter(w)
	for _, e := range entries {
		header := &tar.Header{
			Name:    e.name,
			Mode:    e.mode,
			Size:    int64(len(e.data)),
			ModTime: r.time,
		}
		if err := archive.WriteHeader(header); err != nil {
			return err
		}
		if _, err := archive.Write(e.data); err != nil {
			return err
		}
	}

	return archive.Close()
}

func copyFile(from, to string) error {
	data, err := os.ReadFile(from)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(path.Dir(to), 0o755); err != nil {
		return err
	}
	return os.WriteFile(to, data, 0o644)
}
