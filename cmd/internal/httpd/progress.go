package httpd

import (
	"fmt"
	"html/template"
	"net/http"
	"sync/atomic"
)

// progressPage reloads itself, and so becomes the console as soon as that has taken over the port.
var progressPage = template.Must(template.New("").Parse(`<!doctype html>
<html lang="en">
<head>
  <meta charset="utf-8">
  <meta name="viewport" content="width=device-width, initial-scale=1">
  <meta http-equiv="refresh" content="1">
  <title>{{.Percent}} % – moldtape</title>
  <link rel="icon" href="data:,">
  <link rel="stylesheet" href="static/console.css">
</head>
<body>
  <header class="top"><span class="brand">moldtape</span></header>
  <main class="view">
    <h1>{{if .IsVerifying}}Verifying{{else}}Reading{{end}} {{.Files}}</h1>
    <p><progress max="100" value="{{.Percent}}"></progress> {{.Percent}} %</p>
    <p class="hint">The console opens here when all is read. After <code>moldtape import</code>, it opens at once.</p>
  </main>
</body>
</html>
`))

// A Progress takes the place of the console while capture files are read. It is safe for concurrent use.
type Progress struct {
	Files       string // their names, for the page
	percent     atomic.Uint64
	isVerifying atomic.Bool
}

// Update sets how many of the bytes are read.
func (p *Progress) Update(done, total uint64) { p.percent.Store(min(100*done/max(total, 1), 100)) }

// UpdateVerified is Update for the second step, which checks the messages that were read.
func (p *Progress) UpdateVerified(done, total uint64) {
	p.isVerifying.Store(true)
	p.Update(done, total)
}

// Handler serves a page with the progress. It answers the other requests of a console with the status 503.
func (p *Progress) Handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /{$}", func(w http.ResponseWriter, _ *http.Request) {
		values := map[string]any{"Files": p.Files, "Percent": p.percent.Load(), "IsVerifying": p.isVerifying.Load()}
		_ = progressPage.Execute(w, values) // It fails if the client has left.
	})
	mux.HandleFunc("GET /static/{name}", serveFile)
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Retry-After", "1")
		http.Error(w, fmt.Sprintf("the files are still being read (%d %%); try again later", p.percent.Load()), http.StatusServiceUnavailable)
	})
	return withPageHeaders(mux)
}
