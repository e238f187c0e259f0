package web

import (
	"embed"
	"net/http"

	swaggerui "github.com/swaggest/swgui/v5/static"
)

// docs holds the OpenAPI document and the page that displays it.
//
//go:embed static
var docs embed.FS

// docsPolicy is the Content Security Policy of the API reference. It forbids inline code and
// requests to other servers. It allows data: images, which Swagger UI uses for icons.
const docsPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src data:; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'"

func docsFile(name string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Security-Policy", docsPolicy)
		http.ServeFileFS(w, r, docs, name)
	}
}

// swaggerUIFile serves a gzip-compressed Swagger UI file. No uncompressed version is needed,
// because all browsers accept gzip.
func swaggerUIFile(name, contentType string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", contentType+"; charset=utf-8")
		w.Header().Set("Content-Encoding", "gzip")
		http.ServeFileFS(w, r, swaggerui.FS, name)
	}
}
