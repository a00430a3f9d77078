package main

import (
	"strings"
	"testing"
	"time"

	"nodenet/spec"
)

func TestCommandLineHasNoSecrets(t *testing.T) {
	root := newRoot(&cli{})
	for typed, want := range map[string]string{ // _ stands for a space inside an argument
		"service add web --port 80 --select app=web":           "service add web --port 80 --select app=web",
		"ingress add a web --user ann:SECRET --sticky":         "ingress add a web --user … --sticky",
		"ingress add --request-header=X-Key_SECRET a web":      "ingress add --request-header=… a web",
		"ingress add a --redirect https://u:SECRET@b/c?key=v":  `ingress add a --redirect "https://…@b/c?key=…"`,
		"attach --label nodenet.ingress.user=ann:SECRET":       "attach --label nodenet.ingress.user=…",
		"attach --label=db.password=SECRET":                    "attach --label=db.password=…",
		"ingress add a ui --replace-prefix /SECRET/":           "ingress add a ui --replace-prefix …",
		"attach --label nodenet.io/replace-prefix=/SECRET/":    "attach --label nodenet.io/replace-prefix=…",
		"exec --name db mysql -pSECRET":                        "exec --name db …",
		"exec -- mysql -pSECRET":                               "exec …",
		"service add a --check exec_/bin/x_SECRET":             "service add a --check …",
		"service add a --check exec --check /x --check SECRET": "service add a --check exec --check /x --check …",
		"service add a --check http --check-path /?k=SECRET":   "service add a --check http --check-path …",
		"attach --label app=b,nodenet.io/usr=x,y=SECRET":       "attach --label app=b,nodenet.io/usr=…",
		"attach --label app=db --label caddy.tls.dns=SECRET":   "attach --label app=db --label caddy.tls.dns=…",
		"join SECRET":              "join …",
		"name add a TXT two_words": `name add a TXT "two words"`,
	} {
		args := strings.Fields(typed)
		for i := range args {
			args[i] = strings.ReplaceAll(args[i], "_", " ")
		}
		cmd, args, err := typedArgs(root, args)
		if err != nil {
			t.Fatal(err)
		}
		if got := commandLine(cmd, args); got != "nodectl "+want {
			t.Errorf("%s: %s, want %s", typed, got, want)
		}
	}
}

func TestParseSince(t *testing.T) {
	now := time.Date(2026, 1, 31, 12, 0, 0, 0, time.FixedZone("east", 3600))
	for text, ago := range map[string]time.Duration{"30m": 30 * time.Minute, "2d": 48 * time.Hour,
		"2026-01-31": 12 * time.Hour, "2026-01-31 11:00": time.Hour, "2026-01-31T09:00:00Z": 2 * time.Hour} {
		if got, err := parsePast("since", text, now); err != nil || got != spec.TimeOf(now.Add(-ago)) {
			t.Errorf("%s: %v, %v", text, got.Go(), err)
		}
	}
	for _, text := range []string{"-1h", "5", "yesterday", "d"} {
		if _, err := parsePast("since", text, now); err == nil {
			t.Errorf("%s is accepted", text)
		}
	}
}
