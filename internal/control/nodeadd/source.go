package nodeadd

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Source is where hosts get nodenet. The zero value is the release site that the member was installed from, or in an
// upgrade each host's own repository.
type Source struct {
	files []string
	site  string
}

// Packages returns the Source for a .deb, an .rpm, or a directory with such files.
func Packages(path string) (s Source, _ error) {
	info, err := os.Stat(path)
	if err != nil {
		return s, err
	}
	if !info.IsDir() {
		if !isPackage(path) || !info.Mode().IsRegular() {
			return s, fmt.Errorf("%s is neither a .deb nor an .rpm", path)
		}
		return Source{files: []string{path}}, nil
	}
	entries, err := os.ReadDir(path)
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), "nodenet") && isPackage(e.Name()) {
			s.files = append(s.files, filepath.Join(path, e.Name()))
		}
	}
	if err == nil && len(s.files) == 0 {
		err = fmt.Errorf("the directory %s has no package of nodenet: `make packages` builds them in dist", path)
	}
	return s, err
}

func isPackage(name string) bool { return filepath.Ext(name) == ".deb" || filepath.Ext(name) == ".rpm" }

// Site returns the Source for the URL of a release site, or of its install.sh.
func Site(address string) (Source, error) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Host == "" || u.User != nil ||
		strings.ContainsAny(address, "?#") {
		return Source{}, errors.New("want https://HOST[/PATH], without a password or query")
	}
	return Source{site: strings.TrimRight(strings.TrimSuffix(address, "/install.sh"), "/")}, nil
}

// architectures are those of the packages, as dpkg and rpm name them.
var architectures = []string{"amd64", "arm64", "armhf", "x86_64", "aarch64"}

// fileFor chooses the package for a host. A file without an architecture in its name is left to the package manager.
func (s Source) fileFor(format, arch string) (string, error) {
	if format == "other" {
		return "", errors.New("the host has neither apt nor rpm: use --from URL, or unpack the tarball there")
	}
	fitting := slices.DeleteFunc(slices.Clone(s.files), func(file string) bool {
		return filepath.Ext(file) != "."+format || slices.ContainsFunc(architectures, func(a string) bool {
			return a != arch && strings.Contains(filepath.Base(file), a)
		})
	})
	switch len(fitting) {
	case 0:
		return "", fmt.Errorf("the host needs the .%s for %s, but --package has only %s", format, arch,
			strings.Join(s.files, ", "))
	case 1:
		return fitting[0], nil
	}
	return "", fmt.Errorf("several packages fit: give --package one of %s", strings.Join(fitting, ", "))
}
