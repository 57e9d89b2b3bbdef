"""``workers.py START_METHOD SCENARIO``: worker processes that send the numbers below ``COUNT``, and end in some way."""

import concurrent.futures
import multiprocessing
import signal
import sys
import threading
import time

import metlog

COUNT = 40

metlog.init()


def send(number):
    metlog.send(("item",), str(number))


def send_all():
    for number in range(COUNT):
        send(number)


def send_and_wait(done):
    send_all()
    done.set()
    time.sleep(600)


def send_and_report(results):
    send_all()
    results.put("done")
    time.sleep(600)


def send_and_compute(done):
    send_all()
    done.set()
    sum(range(10**15))  # one C call, during which Python runs no signal handler


def send_after_the_main_thread():
    threading.Thread(target=lambda: (threading.main_thread().join(), send_all())).start()


def pool(context):
    with context.Pool(2) as workers:
        workers.map(send, range(COUNT))


def recycled_pool(context):
    with context.Pool(2, maxtasksperchild=1) as workers:
        workers.map(send, range(COUNT), chunksize=COUNT // 4)


def executor(context):
    with concurrent.futures.ProcessPoolExecutor(2, context) as workers:
        list(workers.map(send, range(COUNT)))


def joined(context, target=send_all):
    process = context.Process(target=target)
    process.start()
    process.join()
    assert process.exitcode == 0


def late_thread(context):
    joined(context, send_after_the_main_thread)


def daemon(context, target=send_and_wait):
    done = context.Event()
    process = context.Process(target=target, args=(done,), daemon=True)
    process.start()
    done.wait()
    return process


def result_queue(context):
    results = context.Queue()
    context.Process(target=send_and_report, args=(results,), daemon=True).start()
    results.get()


def terminated(context):
    process = daemon(context, send_and_compute)
    process.terminate()
    process.join()
    assert process.exitcode == -signal.SIGTERM


def idle(context):
    daemon(context)
    sys.stdin.read()


def flood():
    calls = 0
    while metlog.stats().datagrams >= calls:
        send(calls)
        calls += 1
    assert calls > 1_000 and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL


def flooding(context):
    joined(context, flood)


if __name__ == "__main__":
    globals()[sys.argv[2]](multiprocessing.get_context(sys.argv[1]))
