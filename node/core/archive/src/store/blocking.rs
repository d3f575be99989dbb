//! A store for synchronous code.

use std::io::{self, Read};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use bytes::{Buf, Bytes};

use super::{Listing, Reader, Result, Store, Writer};

/// Waits for the futures of a [`Store`] on any thread, even on one of a runtime.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }

    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    // A task that has used up its budget would wait for the scheduler that it is blocking.
    let mut future = pin!(tokio::task::unconstrained(future));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

#[derive(Debug, Clone)]
pub struct Blocking(Store);

impl Store {
    pub fn blocking(&self) -> Blocking {
        Blocking(self.clone())
    }
}

impl Blocking {
    pub fn store(&self) -> &Store {
        &self.0
    }

    pub fn list(&self, folder: &str) -> Result<Listing> {
        block_on(self.0.list(folder))
    }

    pub fn size(&self, name: &str) -> Result<u64> {
        block_on(self.0.size(name))
    }

    pub fn get(&self, name: &str) -> Result<Bytes> {
        block_on(self.0.get(name))
    }

    pub fn read(&self, name: &str) -> Result<BlockingReader> {
        Ok(BlockingReader { reader: block_on(self.0.read(name))?, chunk: Bytes::new() })
    }

    pub fn create(&self, name: &str) -> Result<BlockingWriter> {
        Ok(BlockingWriter(Some(block_on(self.0.create(name))?)))
    }
}

/// Dropping it discards the file, and waits for that.
#[derive(Debug)]
pub struct BlockingWriter(Option<Writer>);

impl BlockingWriter {
    pub fn write(&mut self, bytes: Bytes) -> Result<()> {
        block_on(self.0.as_mut().expect("it is not finished").write(bytes))
    }

    pub fn finish(mut self) -> Result<()> {
        block_on(self.0.take().expect("it is not finished").finish())
    }
}

impl Drop for BlockingWriter {
    fn drop(&mut self) {
        if let Some(writer) = self.0.take() {
            block_on(writer.abort());
        }
    }
}

#[derive(Debug)]
pub struct BlockingReader {
    reader: Reader,
    chunk: Bytes,
}

impl BlockingReader {
    pub fn size(&self) -> u64 {
        self.reader.size()
    }
}

impl Read for BlockingReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            let Some(chunk) = block_on(self.reader.next())? else { return Ok(0) };
            self.chunk = chunk;
        }
        (&mut self.chunk).reader().read(buffer)
    }
}
