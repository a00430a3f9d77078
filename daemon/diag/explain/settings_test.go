package explain

import (
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"nodenet/api"
)

func TestSettings(t *testing.T) {
	s := settings{process: t.TempDir()}
	at := func(path string) string { return filepath.Join(s.process, path) }
	write := func(path, text string) error { return os.WriteFile(at(path), []byte(text), 0o600) }
	for _, err := range []error{
		os.MkdirAll(at("root/etc"), 0o700),
		write("environ", "HTTP_PROXY=http://user:secret@proxy:3128\x00no_proxy=db\x00"),
		write("root/hosts", "# 10.0.0.1 web\n10.0.0.2 db # web\n10.0.0.3 www WEB\n"),
		os.Symlink("/hosts", at("root/etc/hosts")),
		os.Symlink(at("environ"), at("root/absolute")),
		os.Symlink("../environ", at("root/relative")),
		os.Symlink("loop", at("root/loop")),
		syscall.Mkfifo(at("root/pipe"), 0o600),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	if got := fmt.Sprint(s.hosts("web")); got != "[10.0.0.3]" {
		t.Errorf("web is %s", got)
	}
	for host, want := range map[string]string{"web": "http://proxy:3128", "db": "<nil>"} {
		if got := fmt.Sprint(s.proxy(&url.URL{Scheme: "http", Host: host})); got != want {
			t.Errorf("the proxy for %s is %s, want %s", host, got, want)
		}
	}
	for _, path := range []string{"/absolute", "/relative", "/loop", "/pipe", "/../environ"} {
		if text := s.file(path); text != "" {
			t.Errorf("%s has %q", path, text)
		}
	}
}

func TestInvalidURLs(t *testing.T) {
	for _, to := range []string{"ftp://web/", "http://", "http://web:0/", "http://web:65536/", "http://a:secret@web/"} {
		if _, err := parseQuestion("", to); api.CodeOf(err) != api.CodeInvalid || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", to, err)
		}
	}
}
