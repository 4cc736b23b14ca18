package main

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"example.com/backend/wukong"
)

const (
	maxBodyBytes = 16 << 20
	maxClockSkew = 5 * time.Minute
)

// webhookHandler prints the messages that the server reports as stored.
func webhookHandler(secret string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBodyBytes))
		if err != nil || !hasValidSignature(secret, r.Header, body) {
			http.Error(w, "invalid signature", http.StatusUnauthorized)
			return
		}
		if r.URL.Query().Get("event") != "msg.notify" {
			return
		}
		var messages []wukong.MessageShape
		if err := json.Unmarshal(body, &messages); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		// The server can report a message twice. If that matters, skip the ids that you have already handled.
		for _, message := range messages {
			fmt.Printf("webhook: message %d from %s\n", message.MessageId, message.FromUid)
		}
	}
}

// hasValidSignature reports whether the server has signed the request recently.
func hasValidSignature(secret string, header http.Header, body []byte) bool {
	timestamp, id := header.Get("X-Wukong-Timestamp"), header.Get("X-Wukong-Id")
	seconds, err := strconv.ParseInt(timestamp, 10, 64)
	if err != nil || time.Since(time.Unix(seconds, 0)).Abs() > maxClockSkew {
		return false
	}
	// With a dot in the id, a forger could move the start of a signed body into the id.
	if strings.Contains(id, ".") {
		return false
	}
	mac := hmac.New(sha256.New, []byte(secret))
	fmt.Fprintf(mac, "%s.%s.%s", timestamp, id, body)
	expected := "v1=" + hex.EncodeToString(mac.Sum(nil))
	return hmac.Equal([]byte(header.Get("X-Wukong-Signature")), []byte(expected))
}
