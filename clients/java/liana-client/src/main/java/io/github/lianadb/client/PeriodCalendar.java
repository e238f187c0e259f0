package io.github.lianadb.client;

import io.github.lianadb.liana.v1.Calendar;
import io.github.lianadb.liana.v1.CalendarStep;
import java.time.DayOfWeek;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.time.temporal.ChronoUnit;
import java.util.Locale;
import org.jspecify.annotations.NullMarked;

/**
 * Divides time into periods for {@link Liana#countEdgesByPeriod}.
 *
 * @param step {@code HOURS}, {@code DAYS}, {@code WEEKS} or {@code MONTHS}
 * @param zone a named zone, such as Europe/Berlin, or an offset of whole minutes
 * @param weekStart the first day of a week; only the step {@code WEEKS} allows another day than Monday
 */
@NullMarked
public record PeriodCalendar(ChronoUnit step, ZoneId zone, DayOfWeek weekStart) {
    /** Returns a calendar whose weeks start on Monday. */
    public static PeriodCalendar of(ChronoUnit step, ZoneId zone) {
        return new PeriodCalendar(step, zone, DayOfWeek.MONDAY);
    }

    public PeriodCalendar withWeekStart(DayOfWeek weekStart) {
        return new PeriodCalendar(step, zone, weekStart);
    }

    Calendar toProto() {
        var calendar = Calendar.newBuilder().setStep(switch (step) {
            case HOURS -> CalendarStep.HOUR;
            case DAYS -> CalendarStep.DAY;
            case WEEKS -> CalendarStep.WEEK;
            case MONTHS -> CalendarStep.MONTH;
            default -> throw LianaException.invalid("step", "must be HOURS, DAYS, WEEKS or MONTHS, but is " + step);
        });

        // Java also has IDs such as UTC+08:00, which are no IANA names.
        if (zone.normalized() instanceof ZoneOffset offset) {
            calendar.setUtcOffsetSeconds(offset.getTotalSeconds());
        } else {
            calendar.setTimeZone(zone.getId());
        }

        if (weekStart != DayOfWeek.MONDAY) {
            calendar.setWeekStart(weekStart.name().toLowerCase(Locale.ROOT));
        }
        return calendar.build();
    }
}
