package ingress

import (
	"slices"
	"strings"

	"nodenet/spec/word"
)

// harmlessDirectives are those of nginx that tune it, or add a header to responses.
const harmlessDirectives = `access_log add_header charset chunked_transfer_encoding client_body_buffer_size
	client_body_timeout client_header_buffer_size client_header_timeout client_max_body_size expires grpc_read_timeout
	grpc_send_timeout gzip gzip_comp_level gzip_min_length gzip_proxied gzip_types gzip_vary keepalive_timeout
	large_client_header_buffers more_set_headers proxy_buffer_size proxy_buffering proxy_buffers proxy_busy_buffers_size
	proxy_cache_bypass proxy_connect_timeout proxy_http_version proxy_max_temp_file_size proxy_read_timeout
	proxy_request_buffering proxy_send_timeout send_timeout server_tokens underscores_in_headers`

// proxyHeaders are the request headers that the ingress sets or passes by itself. To set another may be a protection:
// it replaces what the client has sent.
var proxyHeaders = []string{"Connection", "Host", "Upgrade", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto",
	"X-Real-IP"}

// snippet reads directives of nginx. None is applied, so any that may keep a client out closes the routes.
func snippet(s *settings, key, value string) {
	directives := nginxDirectives(value)
	for _, words := range directives {
		setsProxyHeader := words[0] == "proxy_set_header" && len(words) > 1 && isOneOf(words[1], proxyHeaders...)
		if !setsProxyHeader && !slices.Contains(strings.Fields(harmlessDirectives), words[0]) {
			s.close(key, "nodenet cannot apply its directive "+word.Shown(words[0]), fixProtection)
			return
		}
	}
	if len(directives) > 0 {
		noEffect(s, key, value)
	}
}

// nginxDirectives splits a configuration into the words of its directives. A brace, and a quote without an end, are
// directives of their own.
func nginxDirectives(text string) (directives [][]string) {
	const blanks = " \t\r\n"
	var words []string
	endDirective := func() {
		if len(words) > 0 {
			directives = append(directives, words)
		}
		words = nil
	}
	for {
		text = strings.TrimLeft(text, blanks)
		if text == "" {
			endDirective()
			return directives
		}
		switch first := text[:1]; first {
		case "#":
			_, text, _ = strings.Cut(text, "\n")
		case ";":
			endDirective()
			text = text[1:]
		case "{", "}":
			endDirective()
			return append(directives, []string{first})
		case `"`, "'":
			end := 1 + indexUnescaped(text[1:], first)
			if end == len(text) {
				return append(directives, []string{first})
			}
			words = append(words, text[1:end])
			text = text[end+1:]
		default:
			end := indexUnescaped(text, blanks+";{")
			words = append(words, text[:end])
			text = text[end:]
		}
	}
}

// indexUnescaped returns the index of the first of some characters that follows no backslash, or the text's length.
func indexUnescaped(text, chars string) int {
	for i := 0; i < len(text); i++ {
		if text[i] == '\\' {
			i++
		} else if strings.IndexByte(chars, text[i]) >= 0 {
			return i
		}
	}
	return len(text)
}
