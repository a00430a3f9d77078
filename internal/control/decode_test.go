package control

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestLargeRequestNamesTheLimit(t *testing.T) {
	body := strings.NewReader(`"` + strings.Repeat("a", maxBody) + `"`)
	err := Decode(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/v1/services", body), new(string))
	if err == nil || !strings.Contains(err.Error(), "larger than 1048576 bytes") {
		t.Errorf("got %v, want the limit", err)
	}
}
