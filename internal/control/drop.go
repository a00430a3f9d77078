package control

import (
	"net/http"
	"strings"

	"nodenet/api"
)

// Dropping lets a request name the protections that it may remove. See api.WithDrop.
func Dropping(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx := r.Context()
		for _, list := range r.URL.Query()[api.DropParameter] {
			ctx = api.WithDrop(ctx, strings.Split(list, ",")...)
		}
		h(w, r.WithContext(ctx))
	}
}
