package com.example.likes;

import io.github.lianadb.client.LianaException;
import org.slf4j.LoggerFactory;
import org.springframework.http.*;
import org.springframework.web.bind.annotation.*;

@RestControllerAdvice
class ErrorHandlers {
    /** The write is durable, and the note's count will follow. Reporting an error would make the user repeat it. */
    @ExceptionHandler(LianaException.InversePending.class)
    ResponseEntity<Void> accepted() {
        return ResponseEntity.accepted().build();
    }

    @ExceptionHandler
    ProblemDetail failed(LianaException e) {
        if (e instanceof LianaException.Invalid) {
            return ProblemDetail.forStatusAndDetail(HttpStatus.BAD_REQUEST, e.getMessage());
        } else if (e instanceof LianaException.QuotaExceeded quota) {
            return ProblemDetail.forStatusAndDetail(HttpStatus.TOO_MANY_REQUESTS, "Try again at " + quota.resetAt());
        } else if (e instanceof LianaException.VertexInactive) {
            return ProblemDetail.forStatusAndDetail(HttpStatus.GONE, "The note or the user was removed.");
        }
        LoggerFactory.getLogger(getClass()).error("A call to Liana failed: {}", e.toString());
        if (e instanceof LianaException.OutcomeUnknown) {
            return ProblemDetail.forStatusAndDetail(HttpStatus.GATEWAY_TIMEOUT, "The change may have been saved.");
        }
        return ProblemDetail.forStatus(e instanceof LianaException.Unavailable ? 503 : 500);
    }
}
