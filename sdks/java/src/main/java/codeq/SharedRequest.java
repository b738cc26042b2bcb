package codeq;

import codeq.Transport.Request;
import codeq.Transport.Response;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.stream.Collectors;

/** Joins the requests that create one task each, and divides the answer. It does no input or output. */
final class SharedRequest {
    private static final String PATH = Call.post(Call.TASKS + "/batch", null).path;

    private SharedRequest() {}

    private record Answer(List<Result> results, List<ServerWarning> warnings) {}

    /** An item of the answer, or the body of an error response. The thread of each call parses its own task. */
    private record Result(Json.Raw task, boolean replayed, String code, int status, boolean definite, String detail, String error) {}

    /** Returns one request for several that have the same endpoint, token and headers. */
    static Request of(List<Request> requests, long timeoutNanos) {
        var first = requests.get(0);
        var body = requests.stream().map(Request::body).collect(Collectors.joining(",", "{\"tasks\":[", "]}"));
        return new Request(first.method(), first.endpoint(), PATH, body, first.token(), timeoutNanos, false, first.headers());
    }

    /** Returns whether the server or a proxy accepts only smaller requests. */
    static boolean isTooLarge(Response response) {
        var problem = problem(response);
        return response.status() == 413 || problem != null && problem.code().equals("batch_too_large");
    }

    /**
     * Returns the answer for each of {@code count} tasks. It is null for a task that was refused: only the refusal of a
     * single task has all members of an error, and one task can cause the refusal of a whole request.
     *
     * @throws IOException if the answer is invalid
     */
    static List<Response> divide(Response response, int count) throws IOException {
        if (response.status() >= 300) {
            var problem = problem(response);
            // Status 503 is about the server.
            boolean isRefusal = problem == null ? response.status() < 500 : problem.definite() && response.status() != 503;
            return Collections.nCopies(count, isRefusal ? null : response);
        }
        var answer = parse(response, Answer.class);
        if (answer == null || answer.results() == null || answer.results().size() != count) {
            throw new IOException("the response to a shared request lacks the results of its " + count + " tasks");
        }
        var responses = new ArrayList<Response>();
        for (var result : answer.results()) {
            if (result.task() != null) {
                var warnings = Wire.warningsOf(answer.warnings(), responses.size());
                responses.add(new Response(202, withWarnings(result.task().text(), warnings), result.replayed()));
            } else {
                responses.add(result.definite() ? null : new Response(status(result), Client.writeBody(result), false));
            }
        }
        return responses;
    }

    private static int status(Result failure) {
        return failure.status() >= 300 ? failure.status() : 500;
    }

    private static String withWarnings(String task, List<ServerWarning> warnings) {
        return warnings.isEmpty() ? task : task.substring(0, task.length() - 1) + ",\"warnings\":" + Client.writeBody(warnings) + "}";
    }

    /** Returns the error of a codeq server, or null. */
    private static Result problem(Response response) {
        var problem = response.status() < 300 ? null : parse(response, Result.class);
        return problem == null || problem.code() == null ? null : problem;
    }

    /** Returns null if the body has another form, as when a proxy answers. */
    private static <T> T parse(Response response, Class<T> type) {
        try {
            return StandardJson.INSTANCE.read(response.body(), type);
        } catch (IllegalArgumentException otherForm) {
            return null;
        }
    }
}
