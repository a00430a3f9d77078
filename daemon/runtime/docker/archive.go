package docker

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"path"
	"strings"
)

// These bound what is read from a container.
const (
	maxFile      = 1 << 20  // bytes
	maxDirectory = 64 << 20 // bytes of its archive
	maxLinks     = 16
)

// archive reads the files of a container through the runtime, so with its volumes and the files of its image.
type archive struct {
	ctx       context.Context
	client    *client
	container string
	tmpfs     []string // mounts whose files the runtime does not show
}

// open calls read with the first entry of a path's archive, after any symbolic links.
func (a *archive) open(name string, read func(*tar.Header, *tar.Reader) error) error {
	for range maxLinks {
		link, err := a.openEntry(name, read)
		if link == "" {
			return err
		}
		if !path.IsAbs(link) {
			link = path.Join(path.Dir(name), link)
		}
		name = link
	}
	return errors.New("too many symbolic links")
}

// openEntry returns the target of a symbolic link, or else calls read.
func (a *archive) openEntry(name string, read func(*tar.Header, *tar.Reader) error) (link string, _ error) {
	for _, mount := range a.tmpfs {
		if strings.HasPrefix(name+"/", path.Clean(mount)+"/") {
			return "", errors.New("the runtime does not show the files of a tmpfs")
		}
	}
	ctx, cancel := context.WithTimeout(a.ctx, callTime)
	defer cancel()
	resp, err := a.client.send(ctx, http.MethodGet, "/containers/"+a.container+"/archive", url.Values{"path": {name}}, nil)
	if statusOf(err) == http.StatusNotFound {
		return "", fs.ErrNotExist
	} else if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body := &io.LimitedReader{R: resp.Body, N: maxDirectory}
	entries := tar.NewReader(body)
	first, err := entries.Next()
	if err != nil {
		return "", fmt.Errorf("read the archive: %w", err)
	}
	if first.Typeflag == tar.TypeSymlink {
		return first.Linkname, nil
	}
	err = read(first, entries)
	if body.N == 0 { // an archive that is cut between two entries looks complete
		return "", fmt.Errorf("larger than %d MiB", maxDirectory>>20)
	}
	return "", err
}

// ReadFile implements mapgen.Files.
func (a *archive) ReadFile(name string) (data []byte, err error) {
	err = a.open(name, func(h *tar.Header, r *tar.Reader) (err error) {
		switch {
		case h.Typeflag != tar.TypeReg:
			return errors.New("not a regular file")
		case h.Size > maxFile:
			return fmt.Errorf("larger than %d MiB", maxFile>>20)
		}
		data, err = io.ReadAll(r)
		return err
	})
	return data, err
}

// List implements mapgen.Files.
func (a *archive) List(dir string) (names []string, err error) {
	err = a.open(dir, func(top *tar.Header, r *tar.Reader) error {
		if top.Typeflag != tar.TypeDir {
			return errors.New("not a directory")
		}
		for {
			h, err := r.Next()
			if errors.Is(err, io.EOF) {
				return nil
			} else if err != nil {
				return fmt.Errorf("read the archive: %w", err)
			}
			if h.Typeflag != tar.TypeDir {
				names = append(names, path.Join(dir, strings.TrimPrefix(h.Name, top.Name)))
			}
		}
	})
	return names, err
}
