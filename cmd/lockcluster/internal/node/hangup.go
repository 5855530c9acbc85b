package node

import (
	"log/slog"
	"os"
	"os/signal"
	"syscall"
)

// logHangups logs each SIGHUP until stop is called, because its sender may expect a reload.
func logHangups(logger *slog.Logger) (stop func()) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP)
	go func() {
		for range signals {
			logger.Warn("SIGHUP ignored", "advice", "key and certificate files are reloaded automatically; "+
				"change cluster settings with \"lockcluster config set\", and node settings with a restart")
		}
	}()
	return func() {
		signal.Stop(signals)
		close(signals)
	}
}
