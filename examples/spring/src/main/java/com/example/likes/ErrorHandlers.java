package com.example.likes;

import io.github.lianadb.client.LianaException;
import java.util.Map;
import org.slf4j.LoggerFactory;
import org.springframework.http.ResponseEntity;
import org.springframework.web.bind.annotation.*;

@RestControllerAdvice
class ErrorHandlers {
    /** The write is durable, and the note's count will follow. Reporting an error would make the user repeat it. */
    @ExceptionHandler(LianaException.InversePending.class)
    ResponseEntity<Void> accepted() {
        return ResponseEntity.accepted().build();
    }

    @ExceptionHandler
    ResponseEntity<?> failed(LianaException e) {
        if (e instanceof LianaException.Invalid) {
            return ResponseEntity.status(400).body(Map.of("detail", e.getMessage()));
        } else if (e instanceof LianaException.QuotaExceeded quota) {
            return ResponseEntity.status(429).body(Map.of("detail", "Try again at " + quota.resetAt()));
        } else if (e instanceof LianaException.VertexInactive) {
            return ResponseEntity.status(410).body(Map.of("detail", "The note or the user was removed."));
        }
        LoggerFactory.getLogger(getClass()).error("A call to Liana failed: {}", e.toString());
        if (e instanceof LianaException.OutcomeUnknown) {
            return ResponseEntity.status(504).body(Map.of("detail", "The change may have been saved."));
        }
        return ResponseEntity.status(e instanceof LianaException.Unavailable ? 503 : 500).build();
    }
}
